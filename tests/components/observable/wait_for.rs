//! Waiting until a value satisfies a condition.

use mtaio::observable::Observable;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{WORKER, done_or_dropped, lets_others_run, on_every_runtime, poll_once, survives};

on_every_runtime!(
    seeds = 20;
    the_current_value_counts_even_if_it_was_seen,
    the_final_value_is_checked,
    a_dropped_wait_misses_no_later_value,
    the_condition_may_set_the_value,
    a_loop_of_satisfied_waits_yields,
);

async fn the_current_value_counts_even_if_it_was_seen<R: Runtime>(_rt: R) {
    let value = Observable::new(1);
    let mut watch = value.watch();
    assert_eq!(watch.wait_for(|n| *n == 1).await.as_deref(), Some(&1));

    value.set(2);
    assert_eq!(watch.wait_for(|n| *n == 2).await.as_deref(), Some(&2));
    assert!(!watch.has_changed(), "the returned value should count as seen");
    assert_eq!(watch.wait_for(|n| *n == 2).await.as_deref(), Some(&2));
}

async fn the_final_value_is_checked<R: Runtime>(rt: R) {
    let value = Observable::new(0);
    let waits = [20, 21].map(|wanted| {
        let mut doubled = value.map(|n| n * 2).into_watch();
        rt.spawn(async move { doubled.wait_for(|n| *n >= 2 * wanted).await.map(|n| *n) })
    });
    let mut late = value.watch();
    for number in 1..=20 {
        rt.yield_now().await;
        value.set(number);
    }
    drop(value);

    let [reached, missed] = waits;
    assert_eq!((reached.await.unwrap(), missed.await.unwrap()), (Some(40), None));
    assert_eq!(late.clone().changed().await.as_deref(), Some(&20));
    assert_eq!(late.wait_for(|n| *n > 20).await, None);
    assert_eq!(late.wait_for(|n| *n == 20).await.as_deref(), Some(&20));
}

async fn a_dropped_wait_misses_no_later_value<R: Runtime>(_rt: R) {
    let value = Observable::new(0);
    let mut watch = value.watch();
    let mut wait = Box::pin(watch.wait_for(|n| *n == 1));
    assert!(poll_once(&mut wait).await.is_pending());
    value.set(1);
    drop(wait);
    assert_eq!(watch.changed().await.as_deref(), Some(&1));
}

async fn the_condition_may_set_the_value<R: Runtime>(_rt: R) {
    let value = Observable::new(0);
    let mut watch = value.watch();
    let mut checked = Vec::new();
    let found = watch.wait_for(|n| {
        checked.push(*n);
        value.set(n + 1);
        *n == 2
    });
    assert_eq!(found.await.as_deref(), Some(&2));
    assert_eq!((checked, watch.has_changed()), (vec![0, 1, 2], true));
}

async fn a_loop_of_satisfied_waits_yields<R: Runtime>(rt: R) {
    let value = Observable::new(0);
    let mut watch = value.watch();
    lets_others_run(&rt, async { while watch.wait_for(|_| true).await.is_some() {} }).await;
}

#[test]
fn a_cancelled_wait_does_not_affect_others() {
    survives(|rt| async move {
        let value = Observable::new(0);
        let [worker, other] = [WORKER, "other"].map(|name| {
            let mut watch = value.watch();
            rt.spawn_named(name, async move { watch.wait_for(|n| *n >= 3).await.map(|n| *n) })
        });
        for number in 1..=3 {
            rt.yield_now().await;
            value.set(number);
        }

        assert!(done_or_dropped(worker.await).is_none_or(|found| found == Some(3)));
        assert_eq!(other.await.unwrap(), Some(3));
    });
}
