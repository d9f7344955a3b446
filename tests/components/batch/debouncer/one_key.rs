//! `remove` and `flush_key`.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio::batch::{Debouncer, DebouncerError};
use mtaio::time::{Backoff, timeout};
use mtaio::{Ambient, GiveUp, RetryAfter, Runtime, RuntimeExt};
use mtaio_test::{Held, Host, LONG, TokioPaused, eventually, in_virtual_time, ms, poll_once};

use super::{Log, SECOND};

const MINUTE: Duration = Duration::from_mins(1);

/// The second at which a call began, and its key and value.
type Call = (u64, u32, &'static str);

/// A debouncer for two keys with a quiet period of 10 s. Its calls take 1 s, and do as their value
/// says.
fn autosave(rt: &impl Runtime) -> (Debouncer<u32, &'static str>, Log<Call>) {
    let begun = rt.now();
    let calls = Log::new();
    let shared = (rt.clone(), calls.clone());
    let save = async move |(key, value): (u32, &'static str)| {
        let (rt, calls) = shared.clone();
        calls.push(((rt.now() - begun).as_secs(), key, value));
        rt.sleep(SECOND).await;
        match value {
            "fail" => Err(anyhow::anyhow!("down")),
            "throttle" => Err(RetryAfter::new(MINUTE, "busy").into()),
            "give up" => Err(anyhow::Error::new(GiveUp::new("denied")).context("no token")),
            "panic" => panic!("on purpose"),
            "hang" => pending().await,
            _ => Ok(()),
        }
    };

    let builder = Debouncer::builder(rt, 10 * SECOND, None).max_keys(2);
    (builder.backoff(Backoff::constant(5 * SECOND)).build(save).unwrap(), calls)
}

async fn remove_does_nothing_until_it_is_polled<R: Runtime>(rt: R) {
    let (debouncer, calls) = autosave(&rt);
    debouncer.put(1, "a").unwrap();
    drop(debouncer.remove(&1));
    drop(debouncer.flush_key(&1, LONG));

    rt.sleep(MINUTE).await;
    assert_eq!(calls.all(), [(10, 1, "a")]);
    assert_eq!(debouncer.remove(&1).await, None);
}

/// The loop uses up the task's budget, so that an operation yields at its first poll.
async fn one_poll_removes_or_flushes_a_key_in_a_busy_task<R: Runtime>(rt: R) {
    let debouncers: Vec<_> = (0..300).map(|_| autosave(&rt)).collect();
    for (debouncer, _) in &debouncers {
        debouncer.put(1, "a").unwrap();
        debouncer.put(2, "b").unwrap();
        let _ = poll_once(&mut pin!(debouncer.remove(&1))).await;
        let _ = poll_once(&mut pin!(debouncer.flush_key(&2, LONG))).await;
    }

    rt.sleep(MINUTE).await;
    assert!(debouncers.iter().all(|(_, calls)| calls.all() == [(0, 2, "b")]));
}

async fn remove_frees_the_slot_of_a_failing_key<R: Runtime>(rt: R) {
    let (debouncer, calls) = autosave(&rt);
    debouncer.put(1, "throttle").unwrap();
    debouncer.put(2, "fail").unwrap();
    rt.sleep(12 * SECOND).await;
    assert_eq!(debouncer.put(3, "c"), Err(DebouncerError::Full("c")));

    assert_eq!(debouncer.remove(&1).await, Some("throttle"));
    debouncer.put(3, "c").unwrap();
    assert_eq!(debouncer.remove(&2).await, Some("fail"));
    rt.sleep(5 * MINUTE).await;
    assert_eq!(calls.all()[2..], [(22, 3, "c")]);
}

async fn remove_outwaits_a_deadline_and_can_be_repeated_after_a_timeout<R: Runtime>(rt: R) {
    let (debouncer, _) = autosave(&rt);
    let begun = rt.now();
    debouncer.put(1, "a").unwrap();
    let hurried = Ambient::empty().with_deadline(begun + ms(10));
    assert!(!hurried.clone().attach(debouncer.flush_key(&1, LONG)).await);

    assert!(timeout(&rt, ms(100), debouncer.remove(&1)).await.is_err());
    assert_eq!(debouncer.stats().unsaved, 0);
    assert_eq!(hurried.attach(debouncer.remove(&1)).await, None);
    assert_eq!((rt.now() - begun).as_secs(), 1);
}

async fn a_shutdown_ends_the_wait_for_a_call_that_hangs<R: Runtime>(rt: R) {
    let (debouncer, _) = autosave(&rt);
    debouncer.put(1, "hang").unwrap();
    debouncer.put(2, "hang").unwrap();
    assert_eq!(debouncer.flush(SECOND).await, [1, 2]);

    let shutdown = async {
        rt.sleep(MINUTE).await;
        debouncer.shutdown(SECOND).await
    };
    let flush = debouncer.flush_key(&2, Duration::MAX);
    let results = futures::join!(debouncer.remove(&1), flush, shutdown);
    assert_eq!(results, (Some("hang"), false, vec![(2, "hang")]));
}

async fn a_flush_neither_awaits_nor_reports_a_removed_value<R: Runtime>(rt: R) {
    let (debouncer, _) = autosave(&rt);
    let begun = rt.now();
    debouncer.put(1, "hang").unwrap();

    let replace = async {
        rt.sleep(2 * SECOND).await;
        let _ = poll_once(&mut pin!(debouncer.remove(&1))).await;
        debouncer.put(1, "later").unwrap();
    };
    let results = futures::join!(debouncer.flush(MINUTE), debouncer.flush_key(&1, MINUTE), replace);
    assert_eq!((results, (rt.now() - begun).as_secs()), ((vec![], false, ()), 2));
    assert_eq!(debouncer.shutdown(SECOND).await, [(1, "later")]);
}

async fn flush_key_leaves_the_retry_after_of_other_keys_alone<R: Runtime>(rt: R) {
    let (debouncer, calls) = autosave(&rt);
    debouncer.put(1, "throttle").unwrap();
    rt.sleep(20 * SECOND).await;

    debouncer.put(1, "a").unwrap();
    debouncer.put(2, "b").unwrap();
    assert!(debouncer.flush_key(&2, LONG).await);
    rt.sleep(MINUTE).await;
    assert_eq!(calls.all(), [(10, 1, "throttle"), (20, 2, "b"), (71, 1, "a")]);
}

async fn flush_key_reports_a_failure_and_succeeds_afterwards<R: Runtime>(rt: R) {
    let (debouncer, _) = autosave(&rt);
    for fault in ["fail", "throttle", "give up"].repeat(2) {
        debouncer.put(1, fault).unwrap();
        assert!(!debouncer.flush_key(&1, 2 * SECOND).await, "{fault}");
        assert_eq!(debouncer.stats().unsaved, 1);

        debouncer.put(1, "a").unwrap();
        assert!(debouncer.flush_key(&1, 2 * SECOND).await, "after {fault}");
    }
}

async fn a_removed_key_is_dropped_without_waiting_for_its_timer<R: Runtime>(rt: R) {
    let save = async |_: (Arc<str>, Arc<Held>)| anyhow::Ok(());
    let debouncer = Debouncer::builder(&rt, LONG * 1_000, None).build(save).unwrap();
    let key = Arc::<str>::from("draft");
    let (value, is_dropped) = Held::new();
    debouncer.put(Arc::clone(&key), Arc::new(value)).unwrap();
    rt.sleep(SECOND).await;

    assert!(debouncer.remove("draft").await.is_some());
    eventually(&rt, "both are dropped", || is_dropped() && Arc::strong_count(&key) == 1).await;
}

in_virtual_time!(
    seeds = 3;
    remove_does_nothing_until_it_is_polled,
    one_poll_removes_or_flushes_a_key_in_a_busy_task,
    remove_frees_the_slot_of_a_failing_key,
    remove_outwaits_a_deadline_and_can_be_repeated_after_a_timeout,
    a_shutdown_ends_the_wait_for_a_call_that_hangs,
    a_flush_neither_awaits_nor_reports_a_removed_value,
    flush_key_leaves_the_retry_after_of_other_keys_alone,
    flush_key_reports_a_failure_and_succeeds_afterwards,
    a_removed_key_is_dropped_without_waiting_for_its_timer,
);

#[test]
fn a_removed_value_is_not_retried_however_its_call_ends() {
    for value in ["saved", "fail", "throttle", "give up", "panic"] {
        TokioPaused::run(async |rt| {
            let (debouncer, calls) = autosave(&rt);
            debouncer.put(1, value).unwrap();
            rt.sleep(ms(10_500)).await;

            assert_eq!(debouncer.remove(&1).await, (value != "saved").then_some(value));
            debouncer.put(1, "later").unwrap();
            rt.sleep(5 * MINUTE).await;
            assert_eq!(calls.all(), [(10, 1, value), (21, 1, "later")]);
        });
    }
}
