//! A report leads with the user's panic, prints it once, and says what to try next.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::panic::catch_unwind;
use std::task::Poll;

use futures_util::stream;
use mtaio::TaskExecutor;
use mtaio::pipeline::{Batch, pipeline};
use mtaio_runtime::{Panic, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Sim};

use crate::guarantees::common::ms;
use crate::guarantees::diagnoses::failed;

async fn fails() {
    panic!("on purpose");
}

/// Returns what follows the first line, in the report of a scenario that ends in a deadlock.
fn after_deadlock(scenario: impl AsyncFnOnce(&Sim)) -> String {
    let run = Sim::try_run(0, async |rt| {
        scenario(&rt).await;
        pending::<()>().await;
    });
    failed(run, Diagnosis::Deadlock).to_string().split_once('\n').unwrap().1.to_owned()
}

#[track_caller]
fn assert_leads_with(report: &str, count: u32, line: &str) {
    let lead =
        format!("  earlier panics that were caught ({count}):\n    - {line}\n  the scenario");
    assert!(report.starts_with(&lead), "{report}");
}

#[test]
fn a_repeated_panic_is_printed_once_with_its_count() {
    let report = after_deadlock(async |rt| {
        let executor = TaskExecutor::new(rt);
        for _ in 0..91 {
            executor.spawn_named("worker", fails()).await.unwrap_err();
        }
    });
    assert_leads_with(&report, 91, "worker (91 times): on purpose");

    let report = after_deadlock(async |rt| {
        for number in 0..50 {
            rt.spawn_named(format!("worker-{number}"), fails()).await.unwrap_err();
        }
    });
    assert_leads_with(&report, 50, "worker-0 and 49 other tasks (50 times): on purpose");
}

#[test]
fn many_different_panics_are_cut_short() {
    let run = Sim::try_run(0, async |rt| {
        for number in 0..50 {
            rt.spawn(async move { panic!("on purpose: {number}") }).detach();
        }
    });
    let report = failed(run, Diagnosis::Panicked).to_string();
    assert_eq!(report.matches("on purpose").count(), 10, "{report}");
    assert!(report.contains("\n    and 40 more\n"), "{report}");
}

#[test]
fn a_panic_that_is_caught_and_resumed_counts_once() {
    async fn resumes(rt: Sim) {
        let caught = catch_unwind(|| panic!("on purpose")).map_err(Panic::new);
        rt.yield_now().await;
        caught.unwrap_or_else(|panic| panic.resume());
    }

    let report = after_deadlock(async |rt| {
        for _ in 0..2 {
            rt.spawn_named("worker", resumes(rt.clone())).await.unwrap_err();
        }
    });
    assert_leads_with(&report, 2, "worker (2 times): on purpose");

    let report = failed(Sim::try_run(0, resumes), Diagnosis::Panicked).to_string();
    assert_eq!(report.matches("on purpose").count(), 1, "{report}");
}

#[test]
fn the_panic_of_a_batch_counts_once_for_all_of_its_items() {
    let report = after_deadlock(async |rt| {
        let store = async |_: Vec<u32>| -> Vec<anyhow::Result<()>> { panic!("on purpose") };
        let batch = Batch::size(5).concurrency(1);
        let import =
            pipeline::<anyhow::Error>().batch_each(batch, store).skip(|_| true).build().unwrap();
        assert_eq!(import.run(rt, stream::iter(0..5)).await.skipped, 5);
    });
    assert!(report.starts_with("  earlier panics that were caught (1):"), "{report}");
}

#[test]
fn the_limit_on_polls_recommends_a_limit_on_time() {
    let ticks = async |rt: Sim| {
        for _ in 0..u64::MAX {
            rt.sleep(ms(1)).await;
        }
    };
    let report =
        |explore: Explore| failed(explore.run_seed(0, ticks), Diagnosis::Livelock).to_string();
    let advice = "Set `Explore::max_time`";
    assert!(report(Explore::new().max_polls(100)).contains(advice));
    assert!(!report(Explore::new().max_time(ms(100))).contains(advice));

    // A limit on time can't end a run whose clock stands still.
    let spins = async |_| {
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
        .await;
    };
    let busy = failed(Explore::new().max_polls(100).run_seed(0, spins), Diagnosis::Livelock);
    assert!(!busy.to_string().contains(advice), "{busy}");
}

#[test]
fn only_a_result_that_was_returned_may_hide_an_error() {
    fn report<T>(scenario: impl AsyncFnOnce(Sim) -> T) -> String {
        let run = Sim::try_run(0, async |rt| {
            rt.spawn(pending::<()>()).detach();
            scenario(rt).await
        });
        run.err().unwrap().to_string()
    }

    let hint = "may hide an error";
    assert!(report(async |_| std::io::Result::Ok(())).contains(hint));
    assert!(!report(async |_| ()).contains(hint));
    assert!(!report(async |_| pending::<std::io::Result<()>>().await).contains(hint));
}

/// Whichever runs fail, the report has their assertion. Only the first seed runs twice.
#[test]
fn nondeterminism_shows_the_assertion_and_the_usual_causes() {
    for failing_runs in [&[1][..], &[2], &[1, 2], &[3]] {
        let runs = Cell::new(0);
        let scenario = async |_| {
            runs.set(runs.get() + 1);
            assert!(!failing_runs.contains(&runs.get()), "on purpose");
        };
        let failure = failed(Sim::try_explore(Explore::new(), scenario), Diagnosis::Nondeterminism);
        let report = failure.to_string();
        assert!(report.lines().nth(2).unwrap().ends_with(": on purpose"), "{report}");
        assert!(report.contains("the order of a `HashMap`"), "{report}");
    }
}

#[test]
fn a_destructor_that_panics_after_a_deadlock_does_not_hide_it() {
    struct Mock;

    impl Drop for Mock {
        fn drop(&mut self) {
            panic!("expected a call");
        }
    }

    let run = Sim::try_run(0, async |rt| {
        let holder = rt.spawn_named("holder", async {
            let _mock = Mock;
            pending::<()>().await;
        });
        holder.detach();
        pending::<()>().await;
    });
    let report = failed(run, Diagnosis::Panicked).to_string();
    assert!(report.contains("expected a call"), "{report}");
    assert!(report.contains("already failed: deadlock (tasks that wait: "), "{report}");
}
