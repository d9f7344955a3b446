//! A load with one caller has no shared state, until something else needs it.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use allocation_counter::measure;
use futures::{FutureExt, poll};
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

type Cache = TtlCache<u32, u32>;

async fn hang() -> Result<u32, ()> {
    pending().await
}

async fn seven() -> Result<u32, ()> {
    Ok(7)
}

#[test]
fn loading_an_expired_key_allocates_nothing() {
    Sim::run(0, |rt| async move {
        let cache = Cache::builder(10).shards(1).default_ttl(ms(10)).build(&rt).unwrap();
        // It keeps the shard's arrays from shrinking.
        cache.insert_with_ttl(0, 0, None);
        cache.get_or_load(&1, seven).await.unwrap();

        rt.sleep(ms(10)).await;
        let counted = measure(|| assert!(cache.get_or_load(&1, seven).now_or_never().is_some()));
        assert_eq!((counted.count_total, cache.stats().loads), (0, 2));
    });
}

#[test]
fn a_load_that_is_dropped_under_the_lock_blocks_nobody() {
    for joins_first in [false, true] {
        Sim::run(0, move |rt| async move {
            let cache = Cache::new(&rt, 10).unwrap();
            cache.insert(0, 0);
            let mut first = Box::pin(cache.get_or_load(&1, hang));
            let mut second = pin!(cache.get_or_load(&1, seven));
            assert!(poll!(&mut first).is_pending());
            if joins_first {
                assert!(poll!(&mut second).is_pending());
            }

            cache.with(&0, |_| drop(first));
            let began = rt.now();
            assert_eq!(second.await.unwrap(), 7);
            assert_eq!((rt.now() - began, cache.get(&1)), (Duration::ZERO, Some(7)));
        });
    }
}

#[test]
fn a_closure_that_owns_a_load_is_dropped_without_the_lock_on_a_miss() {
    Sim::run(0, |rt| async move {
        let cache = Cache::builder(10).shards(1).default_ttl(ms(10)).build(&rt).unwrap();
        cache.insert(0, 0);
        let mut load = Box::pin(cache.get_or_load(&1, hang));
        assert!(poll!(&mut load).is_pending());

        assert_eq!(cache.with(&2, |_| drop(load)), None);
        assert_eq!(cache.get_or_load(&1, seven).await.unwrap(), 7);
    });
}

#[test]
fn dropped_and_invalidated_loads_leave_no_memory_behind() {
    Sim::run(0, |rt| async move {
        let cache = Cache::builder(10).shards(1).build(&rt).unwrap();
        cache.insert(0, 0);

        let counted = measure(|| {
            for key in 1..10_000 {
                let mut load = Box::pin(cache.get_or_load(&key, hang));
                assert!(load.as_mut().now_or_never().is_none());
                if key % 2 == 0 {
                    cache.invalidate(&key);
                }
                if key % 3 == 0 {
                    cache.with(&0, |_| drop(load));
                    cache.invalidate(&key);
                }
            }
        });
        assert!(counted.bytes_current < 4_096, "{}", counted.bytes_current);
    });
}

#[test]
fn reading_the_stats_during_a_load_does_not_affect_it() {
    Sim::run(0, |rt| async move {
        let cache = Cache::new(&rt, 10).unwrap();
        let load = async || {
            cache.stats();
            rt.sleep(ms(5)).await;
            assert_eq!(cache.stats().oldest_load, ms(5));
            seven().await
        };

        cache.get_or_load(&1, load).await.unwrap();
        let stats = cache.stats();
        assert_eq!((cache.get(&1), stats.loads, stats.oldest_load), (Some(7), 1, Duration::ZERO));
    });
}

/// On the system's clock, a wait of this length has no timer of its own.
async fn a_waiter_replaces_a_hung_load_after_a_long_patience<R: Runtime>(rt: R) {
    let cache = Cache::builder(10).load_patience(ms(300)).build(&rt).expect("valid settings");
    let mut hung = pin!(cache.get_or_load(&1, hang));
    assert!(poll!(&mut hung).is_pending());

    let began = rt.now();
    assert_eq!(cache.get_or_load(&1, seven).await.ok(), Some(7));
    assert!(rt.now() - began >= ms(300));
}

on_every_runtime!(a_waiter_replaces_a_hung_load_after_a_long_patience);
