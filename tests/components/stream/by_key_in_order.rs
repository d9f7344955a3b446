//! One call at a time per key, with all results in input order.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures::{FutureExt as _, StreamExt as _, stream};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Policy, Retry};
use mtaio::{DynRuntime, Runtime, RuntimeExt, StreamExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{
    Census, Gate, WORKER, block_on, done_or_dropped, first_seeds, ms, on_every_real_runtime,
    scaled, survives,
};

use crate::stream::script::below;

on_every_real_runtime!(keys_and_results_keep_their_order);

async fn pause(rt: &DynRuntime) {
    match below(rt, 4) {
        0 | 1 => {}
        n => rt.sleep(ms(n - 1)).await,
    }
}

/// With random limits, panics, a slow source, and a consumer that is slow or stops waiting.
async fn keys_and_results_keep_their_order(rt: DynRuntime) {
    const ITEMS: usize = 20;
    let limit = 1 + below(&rt, 4) as usize;
    let lookahead = limit + below(&rt, 8) as usize;
    let keys: Vec<usize> = (0..ITEMS).map(|_| below(&rt, 4) as usize).collect();

    let calls = Census::default();
    let finished = Mutex::new([false; ITEMS]);
    let (rt, calls, finished, keys) = (&rt, &calls, &finished, &keys);
    let call = move |n: usize| async move {
        let _call = calls.enter();
        let before = *finished.lock().expect("not poisoned");
        let is_in_turn = (0..n).all(|earlier| keys[earlier] != keys[n] || before[earlier]);
        pause(rt).await;
        finished.lock().expect("not poisoned")[n] = true;
        assert!(n % 7 != 3, "on purpose");
        (n, is_in_turn)
    };
    let source = stream::iter(0..ITEMS).then(move |n| async move {
        pause(rt).await;
        n
    });
    let results =
        source.boxed().map_async(limit, call).and_then(|calls| calls.lookahead(lookahead));
    let mut results = pin!(results.expect("valid limits").by_key_in_order(|n| keys[*n]));

    for n in 0..ITEMS {
        let result = match results.next().now_or_never() {
            Some(result) => result,
            None => results.next().await,
        };
        let result = result.expect("a result per item").map_err(|panic| panic.index());
        assert_eq!(result, if n % 7 == 3 { Err(n as u64) } else { Ok((n, true)) });

        results.as_mut().beside(pause(rt)).await;
        let stats = results.stats();
        let held = stats.in_flight + stats.waiting + stats.ready;
        assert_eq!((stats.in_flight, stats.taken as usize), (calls.now(), n + 1 + held));
        assert!(held <= lookahead && calls.most() <= limit, "{stats:?}");
    }
    assert!(results.next().await.is_none());
}

#[test]
fn the_order_survives_faults_and_being_dropped() {
    survives(|rt| async move {
        let consumer = keys_and_results_keep_their_order(DynRuntime::new(&rt));
        done_or_dropped(rt.spawn_named(WORKER, consumer).await);
    });
}

/// The model: an item starts once its key is free, and it is within the lookahead of the oldest
/// unfinished item.
#[test]
fn calls_start_as_early_as_the_model_allows() {
    const KEYS: u64 = 4;
    Sim::explore(Explore::new().seeds(first_seeds(scaled(1_000))), |rt| async move {
        let lookahead = 1 + below(&rt, 12) as usize;
        let draw = |_| (below(&rt, KEYS), [0, 1, 2, 30][below(&rt, 4) as usize]);
        let items: Vec<(u64, u64)> = (0..40).map(draw).collect();

        let mut expected = Vec::new();
        let mut ends: Vec<u64> = Vec::new();
        let mut free_at = [0; KEYS as usize];
        for (n, &(key, latency)) in items.iter().enumerate() {
            let earlier = &ends[..(n + 1).saturating_sub(lookahead)];
            let start = earlier.iter().copied().fold(free_at[key as usize], u64::max);
            expected.push(ms(start));
            ends.push(start + latency);
            free_at[key as usize] = start + latency;
        }

        let began = rt.now();
        let call = async |(_, latency): (u64, u64)| {
            let start = rt.now() - began;
            rt.sleep(ms(latency)).await;
            start
        };
        let calls = stream::iter(items).map_async(lookahead.min(KEYS as usize), call).unwrap();
        let starts = calls.lookahead(lookahead).unwrap().by_key_in_order(|(key, _)| *key);
        assert_eq!(starts.map(Result::unwrap).collect::<Vec<_>>().await, expected);
    });
}

/// The configuration of the documentation's example.
#[test]
fn more_failing_keys_than_permits_hold_up_the_others_only_after_the_lookahead() {
    Sim::run(0, |rt| async move {
        let retry = Retry::constant(ms(500)).unlimited_attempts().any_error().build().unwrap();
        let permits = ConcurrencyLimiter::new(&rt, 16).unwrap();
        let policy = Policy::builder(&rt).retry(retry).concurrency_limit(&permits).build().unwrap();
        let repaired = Gate::default();
        let attempts = Census::default();
        let applied = Arc::new(Mutex::new(0));

        let (clock, gate, census, count) =
            (rt.clone(), repaired.clone(), attempts.clone(), Arc::clone(&applied));
        let apply = policy.wrap(async move |offset: u64| {
            let _attempt = census.enter();
            clock.sleep(ms(1)).await;
            if offset % 40 < 20 && !gate.is_open() {
                return Err("locked");
            }
            *count.lock().unwrap() += 1;
            Ok(offset)
        });
        let offsets = stream::iter(0..1_200).map_async(1_000, apply).unwrap();
        let mut offsets = pin!(offsets.by_key_in_order(|offset| offset % 40));

        offsets.as_mut().beside(rt.sleep(ms(2_000))).await;
        assert!(offsets.next().now_or_never().is_none(), "no offset should be safe to commit");
        assert_eq!((offsets.stats().taken, *applied.lock().unwrap()), (1_000, 500));

        repaired.open();
        let offsets: Vec<u64> = offsets.map(|offset| offset.unwrap().unwrap()).collect().await;
        assert_eq!((offsets, attempts.most()), (Vec::from_iter(0..1_200), 16));
    });
}

#[test]
fn a_panicking_key_function_fails_its_item_in_place() {
    let calls = stream::iter(0..4).map_async(2, async |n| n).unwrap();
    let results = calls.by_key_in_order(|n| assert!(*n != 2, "on purpose"));
    let results: Vec<_> = block_on(results.map(|n| n.map_err(|panic| panic.index())).collect());
    assert_eq!(results, [Ok(0), Ok(1), Err(2), Ok(3)]);
}

#[test]
fn calls_that_began_earlier_keep_their_places() {
    Sim::run(0, |rt| async move {
        let call = |n: u64| rt.sleep(ms(n)).map(move |()| n);
        let mut calls = stream::iter([1, 9, 2, 5, 3]).map_async(3, call).unwrap();
        assert_eq!(calls.next().await.unwrap().unwrap(), 1);

        let rest = calls.by_key_in_order(|n| n % 2).map(Result::unwrap);
        assert_eq!(rest.collect::<Vec<_>>().await, [9, 2, 5, 3]);
    });
}
