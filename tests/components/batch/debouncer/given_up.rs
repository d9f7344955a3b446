//! Values whose call has returned a `GiveUp`.

use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::{GiveUp, Runtime, RuntimeExt};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{Host, LONG, TokioPaused, in_virtual_time};

use super::SECOND;

in_virtual_time!(
    seeds = 20;
    a_value_is_reported_as_unsaved_but_not_retried,
    a_put_or_a_removal_settles_the_key,
    the_oldest_value_makes_room_for_a_new_key,
    a_flush_does_not_report_a_value_that_is_removed_meanwhile,
);

/// A debouncer for three keys, whose calls do as their value says.
fn autosave(rt: &impl Runtime) -> Debouncer<u32, &'static str> {
    let save = async |(_, value): (u32, &'static str)| match value {
        "invalid" => Err(anyhow::Error::new(GiveUp::new("too long"))),
        "fail" => Err(anyhow::anyhow!("down")),
        _ => Ok(()),
    };
    Debouncer::builder(rt, SECOND, None).max_keys(3).build(save).unwrap()
}

async fn give_up(rt: &impl Runtime, debouncer: &Debouncer<u32, &'static str>, keys: &[u32]) {
    for key in keys {
        debouncer.put(*key, "invalid").unwrap();
        rt.sleep(2 * SECOND).await;
    }
}

async fn a_value_is_reported_as_unsaved_but_not_retried<R: Runtime>(rt: R) {
    let debouncer = autosave(&rt);
    give_up(&rt, &debouncer, &[1]).await;

    let begun = rt.now();
    assert!(!debouncer.flush_key(&1, LONG).await);
    assert_eq!(debouncer.flush(LONG).await, [1]);
    assert_eq!(debouncer.shutdown(LONG).await, [(1, "invalid")]);
    assert_eq!(rt.now(), begun, "there should be nothing to wait for");
    assert_eq!((debouncer.stats().calls, debouncer.stats().unsaved), (1, 1));
}

async fn a_put_or_a_removal_settles_the_key<R: Runtime>(rt: R) {
    let debouncer = autosave(&rt);
    give_up(&rt, &debouncer, &[1, 2, 3]).await;

    debouncer.put(2, "valid").unwrap();
    assert!(debouncer.flush_key(&2, LONG).await);
    assert_eq!(debouncer.remove(&3).await, Some("invalid"));
    assert!(debouncer.flush_key(&3, LONG).await);
    assert_eq!(debouncer.shutdown(LONG).await, [(1, "invalid")]);
}

async fn the_oldest_value_makes_room_for_a_new_key<R: Runtime>(rt: R) {
    let debouncer = autosave(&rt);
    give_up(&rt, &debouncer, &[1, 2, 3, 4]).await;
    debouncer.put(5, "fail").unwrap();
    assert_eq!(debouncer.flush(SECOND).await, [3, 4, 5]);

    debouncer.put(6, "fail").unwrap();
    debouncer.put(7, "fail").unwrap();
    assert_eq!(debouncer.put(8, "valid"), Err(DebouncerError::Full("valid")));
    assert_eq!(debouncer.shutdown(SECOND).await, [(5, "fail"), (6, "fail"), (7, "fail")]);
}

async fn a_flush_does_not_report_a_value_that_is_removed_meanwhile<R: Runtime>(rt: R) {
    let debouncer = autosave(&rt);
    give_up(&rt, &debouncer, &[1]).await;
    debouncer.put(2, "fail").unwrap();

    let remove = async {
        rt.sleep(SECOND).await;
        debouncer.remove(&1).await
    };
    assert_eq!(futures::join!(debouncer.flush(LONG), remove), (vec![2], Some("invalid")));
    assert_eq!(debouncer.shutdown(SECOND).await, [(2, "fail")]);
}

#[test]
fn evictions_are_logged_at_a_bounded_rate() {
    let recorder = Recorder::warnings();
    let _guard = set_subscriber(recorder.clone());
    TokioPaused::run(async |rt| {
        let debouncer = autosave(&rt);
        give_up(&rt, &debouncer, &Vec::from_iter(0..10)).await;
        give_up(&rt, &debouncer, &[9]).await;
        assert_eq!(debouncer.shutdown(LONG).await.len(), 3);
    });

    let lines: Vec<_> = recorder.events().iter().map(|event| event.line(event.target)).collect();
    let totals = lines.iter().filter_map(|line| line.split_once("had failed permanently total="));
    assert_eq!(Vec::from_iter(totals.map(|(_, total)| total)), ["1", "2", "4"]);
}
