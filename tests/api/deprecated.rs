//! Deprecated names keep their behavior. `error/conversions.rs` has the former constructors.

#![allow(clippy::unwrap_used, reason = "a test may fail")]
#![expect(deprecated, reason = "they have to work")]

use std::collections::{BTreeMap, BTreeSet};

use mtaio::cache::{DistributedCache, MemoryNode};
use mtaio::executor::TaskExecutor;
use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter,
    Limiter, Rate, RateLimiter,
};
use mtaio::policy::{Attempt, Bulk, BulkBuilder, BulkCall, BulkError, BulkStats, Hedge, Policy};
use mtaio::{Runtime, RuntimeExt};
use mtaio_runtime::{OrderedMap, OrderedSet};
use mtaio_sim::Sim;
use mtaio_test::ms;

#[test]
fn run_in_thread_runs_a_blocking_function() {
    Sim::run(0, |rt| async move {
        let executor = TaskExecutor::new(&rt);
        assert_eq!(executor.run_in_thread(|| 7).await.unwrap(), 7);
    });
}

#[test]
fn waiting_room_and_longest_wait_limit_the_waiters() {
    Sim::run(0, |rt| async move {
        let fixed = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let _permit = fixed.acquire().await.unwrap();
        let error = fixed.clone().waiting_room(0).acquire().await.unwrap_err();
        assert!(matches!(error, AcquireError::Full { .. }), "{error:?}");
        let start = rt.now();
        fixed.clone().longest_wait(ms(30)).unwrap().acquire().await.unwrap_err();
        assert_eq!(rt.now() - start, ms(30));

        let adaptive =
            AdaptiveConcurrency::new(&rt, Adaptation::new().range(1..=2).start(1)).unwrap();
        let _permit = adaptive.acquire().await.unwrap();
        let error = adaptive.clone().waiting_room(0).acquire().await.unwrap_err();
        assert!(matches!(error, AcquireError::Full { .. }), "{error:?}");
        let start = rt.now();
        adaptive.clone().longest_wait(ms(30)).unwrap().acquire().await.unwrap_err();
        assert_eq!(rt.now() - start, ms(30));
    });
}

#[test]
fn most_resources_limits_the_resources() {
    Sim::run(0, |rt| async move {
        let limiter = AdaptiveRateLimiter::<u32>::new(&rt).most_resources(10).unwrap();
        for id in 0..100 {
            limiter.try_acquire(&id).unwrap();
        }
        assert!((1..=10).contains(&limiter.stats().resources));
    });
}

#[test]
fn permit_and_rate_add_limits_to_a_policy() {
    Sim::run(0, |rt| async move {
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let rate = RateLimiter::new(&rt, Rate::per_second(10).unwrap(), 1).unwrap();
        let policy = Policy::builder(&rt).permit(&permits).rate(&rate).build().unwrap();

        let start = rt.now();
        for _ in 0..3 {
            let permits = permits.clone();
            let in_use = policy.run(async move |_| Ok::<_, ()>(permits.stats().in_use));
            assert_eq!(in_use.await, Ok(1));
        }
        assert_eq!(rt.now() - start, ms(200));
    });
}

#[test]
fn at_most_sets_the_number_of_hedged_calls() {
    Sim::run(0, |rt| async move {
        let hedge = Hedge::after(ms(5)).unwrap().at_most(3).unwrap();
        let clock = rt.clone();
        // Each call would end before the earlier ones.
        let winner = hedge.run(&rt, async move |attempt: Attempt| {
            clock.sleep(ms(1_000) / attempt.number()).await;
            Ok::<_, String>(attempt.number())
        });
        assert_eq!(winner.await, Ok(3));
    });
}

#[test]
fn largest_value_limits_the_size_of_values() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let builder = DistributedCache::<u32, String>::builder().node("a", node);
        let cache = builder.largest_value(1_000).build(&rt).unwrap();
        cache.insert(&1, &"x".repeat(500)).await.unwrap();
        cache.insert(&1, &"x".repeat(2_000)).await.unwrap_err();
    });
}

#[test]
fn a_bulk_is_a_batcher() {
    Sim::run(0, |rt| async move {
        let double = async |all: Vec<u8>| all.into_iter().map(|n| Ok(2 * n)).collect();
        let builder: BulkBuilder<u8, u8, ()> = Bulk::new(&rt, double);
        let bulk: Bulk<u8, u8, ()> = builder.build().unwrap();
        let call: BulkCall<u8, u8, ()> = bulk.call(2);
        let result: Result<u8, BulkError<()>> = call.await;
        let stats: BulkStats = bulk.stats();
        assert_eq!((result, stats.batches), (Ok(4), 1));
    });
}

#[test]
fn the_ordered_collections_are_those_of_std() {
    assert_eq!(OrderedMap::from([(2, 'b'), (1, 'a')]), BTreeMap::from([(1, 'a'), (2, 'b')]));
    assert_eq!(OrderedSet::from([2, 1]), BTreeSet::from([1, 2]));
}
