//! When calls start, and what limits them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::error::{FlattenErr, is_rejected};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::Policy;
use mtaio::time::sleep;
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{
    Census, Held, LONG, eventually, in_virtual_time, ms, on_every_runtime, poll_once,
};

use super::{Log, SECOND};

/// The guide's settings, with a keystroke every 0.7 s for 14 s.
async fn typing_is_saved_after_max_delay_and_after_a_pause<R: Runtime>(rt: R) {
    let begun = rt.now();
    let saves = Log::new();
    let (clock, log) = (rt.clone(), saves.clone());
    let autosave = Debouncer::builder(&rt, 2 * SECOND, 10 * SECOND);
    let autosave = autosave.build(async move |(_, text): (u64, u32)| {
        log.push(((clock.now() - begun).as_secs(), text));
        anyhow::Ok(())
    });
    let autosave = autosave.unwrap();

    for text in 0..=20 {
        rt.sleep_until(begun + ms(700) * text).await;
        autosave.put(7, text).unwrap();
    }
    drop(autosave);
    rt.sleep(LONG).await;
    assert_eq!(saves.all(), [(10, 14), (16, 20)], "saving should outlive the handle");
}

async fn a_key_that_keeps_changing_is_saved_only_with_a_max_delay<R: Runtime>(rt: R) {
    for (max_delay, calls) in [(Some(ms(9_500)), 60), (None, 0)] {
        let save = async |_: (u32, u32)| anyhow::Ok(());
        let autosave = Debouncer::builder(&rt, 2 * SECOND, max_delay).build(save).unwrap();
        for edit in 0..600 {
            autosave.put(7, edit).unwrap();
            rt.sleep(SECOND).await;
        }

        assert_eq!(autosave.stats().calls, calls);
        assert_eq!(autosave.shutdown(LONG).await, []);
    }
}

async fn calls_and_shutdown_ignore_a_deadline_but_flush_does_not<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let slow = async move |_: (u32, u32)| sleep(&clock, SECOND).await;
    let debouncer = Debouncer::builder(&rt, ms(1), None).build(slow).unwrap();
    let hurried = Ambient::empty().with_deadline(rt.now() + ms(10));

    let request = async {
        debouncer.put(1, 1).unwrap();
        assert_eq!(debouncer.flush(LONG).await, [1]);
        assert_eq!(debouncer.shutdown(LONG).await, []);
    };
    hurried.attach(request).await;
    assert_eq!((debouncer.stats().calls, debouncer.stats().failed), (1, 0));
}

/// Every tenth call hangs.
async fn a_policy_limits_the_calls_and_ends_those_that_hang<R: Runtime>(rt: R) {
    let slots = ConcurrencyLimiter::new(&rt, 8).unwrap();
    let policy =
        Policy::builder(&rt).concurrency_limit(&slots).timeout(3 * SECOND).build().unwrap();
    let running = Census::default();
    let (clock, census, calls) = (rt.clone(), running.clone(), Log::new());
    let crm = Debouncer::builder(&rt, 2 * SECOND, None).build(async move |_: (u32, ())| {
        let sync = async |_| {
            let _running = census.enter();
            clock.sleep(if calls.push(()) % 10 == 0 { LONG * 100 } else { ms(50) }).await;
            anyhow::Ok(())
        };
        policy.run(sync).await.flatten_err()
    });
    let crm = crm.unwrap();

    for id in 0..40 {
        crm.put(id, ()).unwrap();
    }
    assert_eq!(crm.flush(60 * SECOND).await, [0_u32; 0]);
    assert_eq!((running.most(), crm.stats().failed), (8, 4));
}

async fn a_full_debouncer_rejects_only_new_keys_and_recovers<R: Runtime>(rt: R) {
    let saves = Log::new();
    let log = saves.clone();
    let save = async move |pair: (u32, u32)| {
        log.push(pair);
        anyhow::Ok(())
    };
    let debouncer = Debouncer::builder(&rt, LONG * 100, None).max_keys(1).build(save).unwrap();

    debouncer.put(1, 10).unwrap();
    let error = debouncer.put(2, 20).unwrap_err();
    assert_eq!(error, DebouncerError::Full(20));
    assert!(is_rejected(&error) && is_rejected(&mtaio::Error::from(error)));
    debouncer.put(1, 11).unwrap();

    assert_eq!(debouncer.flush(Duration::MAX).await, [0_u32; 0]);
    debouncer.put(2, 21).unwrap();
    assert_eq!(debouncer.shutdown(Duration::MAX).await, []);
    assert_eq!(saves.all(), [(1, 11), (2, 21)]);
}

async fn keys_and_values_are_dropped_once_saved<R: Runtime>(rt: R) {
    let save = async |_: (Arc<str>, Arc<Held>)| anyhow::Ok(());
    let debouncer = Debouncer::builder(&rt, ms(1), None).build(save).unwrap();
    let key = Arc::<str>::from("draft");
    let (value, is_dropped) = Held::new();

    debouncer.put(Arc::clone(&key), Arc::new(value)).unwrap();
    eventually(&rt, "both are dropped", || is_dropped() && Arc::strong_count(&key) == 1).await;
    assert_eq!(debouncer.stats().unsaved, 0);
}

/// These loops use up the task's budget, so that an operation yields at its first poll.
async fn one_poll_begins_a_flush_or_a_shutdown_in_a_busy_task<R: Runtime>(rt: R) {
    let build = |_| {
        let builder = Debouncer::builder(&rt, LONG * 100, None);
        builder.build(async |_: (u32, u32)| anyhow::Ok(())).unwrap()
    };
    let debouncers: Vec<_> = (0..300).map(build).collect();

    for debouncer in &debouncers {
        debouncer.put(1, 1).unwrap();
        let _ = poll_once(&mut pin!(debouncer.flush(LONG))).await;
    }
    rt.sleep(LONG).await;
    let unsaved = debouncers.iter().filter(|debouncer| debouncer.stats().unsaved > 0).count();

    for debouncer in &debouncers {
        let _ = poll_once(&mut pin!(debouncer.shutdown(LONG))).await;
    }
    let open = debouncers.iter().filter(|debouncer| debouncer.put(1, 2).is_ok()).count();
    assert_eq!((unsaved, open), (0, 0));
}

in_virtual_time!(
    seeds = 5;
    one_poll_begins_a_flush_or_a_shutdown_in_a_busy_task,
    typing_is_saved_after_max_delay_and_after_a_pause,
    a_key_that_keeps_changing_is_saved_only_with_a_max_delay,
    calls_and_shutdown_ignore_a_deadline_but_flush_does_not,
    a_policy_limits_the_calls_and_ends_those_that_hang,
);
on_every_runtime!(
    seeds = 5;
    a_full_debouncer_rejects_only_new_keys_and_recovers,
    keys_and_values_are_dropped_once_saved,
);
