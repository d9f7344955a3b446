//! A debounced call that hangs is logged at a later put.

use std::time::Duration;

use mtaio::batch::Debouncer;
use mtaio::monitor::{Page, Registry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use super::logged;

const MINUTE: Duration = Duration::from_mins(1);

/// Returns a debouncer that waits a minute, and whose values say how many minutes their calls take.
fn debouncer(rt: &impl Runtime) -> Debouncer<&'static str, u32> {
    let clock = rt.clone();
    let save = async move |(key, minutes): (&'static str, u32)| {
        clock.sleep(minutes * MINUTE).await;
        anyhow::ensure!(key != "failing", "the disk is full");
        anyhow::Ok(())
    };
    Debouncer::builder(rt, MINUTE, None).build(save).unwrap()
}

fn ages(lines: &[String]) -> Vec<&str> {
    let warning = "WARN [] a debounced call has run for five minutes and may be hung running_for=";
    lines.iter().filter_map(|line| line.strip_prefix(warning)).collect()
}

#[test]
fn each_hang_is_logged_once_and_is_no_problem() {
    let (lines, _) = logged(async |rt: Sim| {
        let autosave = debouncer(&rt);
        let registry = Registry::new();
        let watched = autosave.clone();
        registry.watch("autosave", move || watched.stats()).unwrap();
        let page = Page::new(&rt, "shop", &registry);

        for key in ["hung", "other"] {
            autosave.put("hung", 60).unwrap();
            for _ in 0..35 {
                rt.sleep(2 * MINUTE).await;
                autosave.put(key, 0).unwrap();
                assert!(page.problems().is_empty());
            }
        }
        assert!(autosave.shutdown(MINUTE).await.is_empty());
    });
    assert_eq!(ages(&lines), ["300s", "300s"]);
}

#[test]
fn calls_that_hang_together_share_a_warning() {
    let (lines, _) = logged(async |rt: Sim| {
        let autosave = debouncer(&rt);
        for (key, pause) in [("a", 1), ("b", 10), ("a", 1), ("b", 1)] {
            autosave.put(key, 60).unwrap();
            rt.sleep(pause * MINUTE).await;
        }
        assert_eq!(autosave.shutdown(MINUTE).await.len(), 2);
    });
    assert_eq!(ages(&lines), ["600s"]);
}

#[test]
fn calls_that_end_fail_or_are_cancelled_are_not_hung() {
    let (lines, _) = logged(async |rt: Sim| {
        let autosave = debouncer(&rt);
        autosave.put("failing", 4).unwrap();
        for _ in 0..15 {
            autosave.put("slow", 4).unwrap();
            rt.sleep(2 * MINUTE).await;
        }
        autosave.remove("failing").await;
        autosave.remove("slow").await;

        autosave.put("cancelled", 60).unwrap();
        assert_eq!(autosave.shutdown(MINUTE).await.len(), 1);
        rt.sleep(10 * MINUTE).await;
        autosave.put("late", 0).unwrap_err();
    });
    assert_eq!(ages(&lines), [""; 0]);
}
