//! A limit on the concurrent calls.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use mtaio::batch::Debouncer;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::time::{Backoff, Jitter, timeout};
use mtaio::{RetryAfter, Runtime, RuntimeExt};
use mtaio_test::{Census, Host, LONG, TokioPaused, in_virtual_time, ms};

use super::{Log, SECOND};

/// Edits 1,000 keys again just after they became due, with 8 slots and calls of 100 ms. Returns how
/// many calls sent a replaced value, and how many there were.
async fn replaced_values(rt: &impl Runtime, concurrency: usize, permits: u32) -> (usize, usize) {
    let version = Arc::new(AtomicU32::new(0));
    let sent = Log::new();
    let limiter = ConcurrencyLimiter::new(rt, permits).unwrap();
    let shared = (rt.clone(), Arc::clone(&version), sent.clone(), limiter);
    let save = async move |(_, value): (u32, u32)| {
        let (rt, version, sent, limiter) = shared.clone();
        let _permit = limiter.acquire().await?;
        sent.push(value < version.load(SeqCst));
        rt.sleep(ms(100)).await;
        anyhow::Ok(())
    };
    let debouncer =
        Debouncer::builder(rt, SECOND, None).concurrency(concurrency).build(save).unwrap();

    for value in [1, 2] {
        version.store(value, SeqCst);
        (0..1_000).for_each(|key| debouncer.put(key, value).unwrap());
        rt.sleep(ms(1_450)).await;
    }
    assert_eq!(debouncer.flush(LONG * 100).await, [0_u32; 0]);

    let sent = sent.all();
    (sent.iter().filter(|is_replaced| **is_replaced).count(), sent.len())
}

#[test]
fn a_call_gets_the_newest_value_unlike_one_behind_a_limiter() {
    TokioPaused::run(async |rt| {
        assert_eq!(replaced_values(&rt, usize::MAX, 8).await, (960, 2_000));
        assert_eq!(replaced_values(&rt, 8, 8).await, (0, 1_040));
    });
}

#[test]
fn no_slot_is_lost_to_a_panic_a_hang_or_a_slow_call() {
    TokioPaused::run(async |rt| {
        let saved = Log::new();
        let running = Census::default();
        let shared = (rt.clone(), Log::new(), saved.clone(), running.clone());
        let save = async move |(key, is_incident): (u32, bool)| {
            let (rt, calls, saved, running) = shared.clone();
            let _running = running.enter();
            let call = async {
                match if is_incident { calls.push(()) % 10 } else { 9 } {
                    0 => panic!("on purpose"),
                    1 => pending().await,
                    2 => anyhow::bail!(RetryAfter::new(20 * SECOND, "busy")),
                    3 => rt.sleep(ms(2_900)).await,
                    _ => rt.sleep(ms(100)).await,
                }
                saved.push(key);
                Ok(())
            };
            timeout(&rt, 3 * SECOND, call).await?
        };
        let debouncer = Debouncer::builder(&rt, SECOND, None).concurrency(4).build(save).unwrap();

        for incident in 1..=2 {
            (0..40).for_each(|key| debouncer.put(key, true).unwrap());
            assert_eq!(debouncer.flush(LONG * 100).await, [0_u32; 0]);

            let recovered = rt.now();
            (0..40).for_each(|key| debouncer.put(key, false).unwrap());
            assert_eq!(debouncer.flush(LONG).await, [0_u32; 0]);
            assert_eq!(rt.now() - recovered, SECOND, "all four slots should be in use");
            assert_eq!((saved.all().len(), running.most()), (80 * incident, 4));
        }
    });
}

/// A debouncer with one slot, and the keys of its calls. They take 1 s, and only key 0 can
/// fail: if its call is the first.
fn one_slot(rt: &impl Runtime) -> (Debouncer<u32, ()>, Log<u32>) {
    let calls = Log::new();
    let shared = (rt.clone(), calls.clone());
    let save = async move |(key, ()): (u32, ())| {
        let (rt, calls) = shared.clone();
        let call = calls.push(key);
        rt.sleep(SECOND).await;
        if key == 0 && call == 1 { Err("down") } else { Ok(()) }
    };

    let builder = Debouncer::builder(rt, ms(100), None).concurrency(1);
    (builder.backoff(Backoff::constant(LONG * 100)).build(save).unwrap(), calls)
}

async fn put_in_turn(rt: &impl Runtime, debouncer: &Debouncer<u32, ()>, keys: &[u32]) {
    for key in keys {
        debouncer.put(*key, ()).unwrap();
        rt.sleep(ms(110)).await;
    }
}

async fn keys_take_turns_and_finish_after_the_last_handle_is_dropped<R: Runtime>(rt: R) {
    let (debouncer, calls) = one_slot(&rt);
    put_in_turn(&rt, &debouncer, &[0, 4, 3, 2, 1]).await;
    assert_eq!(debouncer.remove(&3).await, Some(()));
    assert!(!debouncer.flush_key(&1, ms(1)).await);

    drop(debouncer);
    rt.sleep(LONG).await;
    assert_eq!(calls.all(), [0, 4, 2, 1], "a key in its backoff should hold no slot");

    rt.sleep(LONG * 100).await;
    assert_eq!(calls.all(), [0, 4, 2, 1, 0]);
}

async fn a_shutdown_returns_the_keys_whose_turn_did_not_come<R: Runtime>(rt: R) {
    let (debouncer, calls) = one_slot(&rt);
    put_in_turn(&rt, &debouncer, &[1, 2, 3, 4]).await;

    assert_eq!(debouncer.shutdown(SECOND).await, [(2, ()), (3, ()), (4, ())]);
    rt.sleep(LONG).await;
    assert_eq!(calls.all(), [1, 2]);
}

async fn a_flush_restarts_the_backoff_of_a_key_that_waits_for_its_turn<R: Runtime>(rt: R) {
    for is_one_key in [false, true] {
        let shared = (rt.clone(), Log::new());
        let save = async move |(key, ()): (u32, ())| {
            let (rt, calls) = shared.clone();
            if key == 0 {
                return if calls.push(()) <= 6 { Err("down") } else { Ok(()) };
            }
            rt.sleep(15 * SECOND).await;
            Ok(())
        };
        let backoff = Backoff::exponential(SECOND).with_jitter(Jitter::None);
        let builder = Debouncer::builder(&rt, SECOND, None).concurrency(1).backoff(backoff);
        let debouncer = builder.build(save).unwrap();

        // Key 0 fails at 1, 2, 4, 8 and 16 s. From 32 s to 36 s, it waits for the call of key 1.
        debouncer.put(0, ()).unwrap();
        rt.sleep(20 * SECOND).await;
        debouncer.put(1, ()).unwrap();
        rt.sleep(14 * SECOND).await;
        assert_eq!(debouncer.stats().calls, 6);

        // Its sixth failure would be followed by a delay of 32 s.
        if is_one_key {
            assert!(debouncer.flush_key(&0, 5 * SECOND).await);
        } else {
            assert_eq!(debouncer.flush(5 * SECOND).await, [0_u32; 0]);
        }
    }
}

in_virtual_time!(
    seeds = 5;
    a_flush_restarts_the_backoff_of_a_key_that_waits_for_its_turn,
    keys_take_turns_and_finish_after_the_last_handle_is_dropped,
    a_shutdown_returns_the_keys_whose_turn_did_not_come,
);
