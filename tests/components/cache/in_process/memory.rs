//! A cache frees its memory after a peak, without frequent reallocations.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use allocation_counter::measure;
use mtaio::RuntimeExt;
use mtaio::cache::{Eviction, Invalidations, TtlCache};
use mtaio_sim::Sim;

const ORDERS: [Eviction; 4] = [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo];

const KIB: i64 = 1 << 10;

/// The growth of allocated memory by `change`, in bytes.
fn grown(change: impl FnOnce()) -> i64 {
    measure(change).bytes_current
}

/// The cache held 20,000 items of 256 bytes.
#[test]
fn an_expired_cache_is_small() {
    for eviction in ORDERS {
        Sim::run(0, move |rt| async move {
            let cache = TtlCache::<u64, [u8; 256]>::builder(40_000)
                .eviction(eviction)
                .default_ttl(Duration::from_secs(1))
                .build(&rt)
                .unwrap();
            let peak = grown(|| cache.insert_many((0..20_000).map(|key| (key, [0; 256]))));
            rt.sleep(Duration::from_secs(1)).await;
            let left = peak + grown(|| cache.run_maintenance());
            assert!(cache.is_empty() && peak > 5_000 * KIB);
            assert!(left < 150 * KIB, "{eviction:?}: {left} of {peak} bytes");
        });
    }
}

#[test]
fn memory_shrinks_after_most_entries_are_removed() {
    for eviction in ORDERS {
        let cache = Sim::run(0, |rt| async move {
            let cache = TtlCache::<u64, u64>::builder(20_000).eviction(eviction);
            cache.time_to_idle(Duration::from_secs(9)).build(&rt)
        });
        let cache = cache.unwrap();
        let peak = grown(|| {
            cache.insert_many((0..24_000).map(|key| (key, key)));
            // Different numbers of uses, for LFU.
            (0..24_000).for_each(|key| {
                (0..key % 5).for_each(|_| assert_ne!(cache.get(&key), Some(u64::MAX)));
            });
        });
        let left = peak + grown(|| cache.retain(|key, _| key % 100 == 0));
        let held = cache.len() as u64;
        assert!((80..=240).contains(&held), "{eviction:?}: {held}");
        assert!(left < 100 * KIB && left < peak / 10, "{eviction:?}: {left} of {peak} bytes");
        // The rest is intact, and the cache can grow again.
        assert!(cache.iter().all(|(key, value)| key == value && cache.get(&key) == Some(value)));
        cache.insert_many((0..24_000).map(|key| (key, key)));
        assert!(cache.len() > 18_000 && cache.len() <= 20_000);
    }
}

/// The number of entries varies around a size at which the arrays shrink or grow.
#[test]
fn a_fluctuating_load_rarely_reallocates() {
    for eviction in ORDERS {
        let cache = Sim::run(0, |rt| async move {
            TtlCache::<u64, u64>::builder(4_096).shards(1).eviction(eviction).build(&rt)
        });
        let cache = cache.unwrap();
        cache.insert_many((0..4_096).map(|key| (key, key)));
        for edge in [1_024, 512, 256, 64, 16, 4, 1] {
            cache.retain(|key, _| *key < edge);
            let wavers = measure(|| {
                for _ in 0..1_000 {
                    cache.invalidate(&(edge - 1));
                    cache.insert(edge - 1, 0);
                    cache.insert(edge, 0);
                    cache.invalidate(&edge);
                }
            });
            assert!(wavers.count_total < 50, "{eviction:?}, {edge}: {}", wavers.count_total);
        }
    }
}

/// Each insertion evicts an entry, which leaves a gap in the index.
#[test]
fn churn_does_not_make_it_grow() {
    let cache = Sim::run(0, |rt| async move {
        let cache = TtlCache::<u64, u64>::builder(10_000).shards(1).eviction(Eviction::Fifo);
        cache.build(&rt).unwrap()
    });
    let size = grown(|| cache.insert_many((0..10_000).map(|key| (key, key))));
    let more = grown(|| cache.insert_many((10_000..80_000).map(|key| (key, key))));
    assert!(more.abs() < KIB, "{more} bytes more than {size}");
}

/// Full caches with 16-byte entries. The default policy remembers evicted keys, and models the workload with
/// small caches totaling up to 8 KiB. That overhead may matter in a small cache, but not in a large one.
#[test]
fn adaptive_eviction_uses_little_memory() {
    // At 6,000 entries, tombstones make each index grow once, and the cache ends up at 263 KiB.
    // That happens sooner on ARM, where hashbrown probes 8 buckets at a time instead of 16.
    let grown_indexes = if cfg!(target_feature = "sse2") { 0 } else { 6 * KIB };

    for (capacity, most) in [
        (100, 6_244 + 8 * KIB),
        (1_000, 46_680 + 8 * KIB),
        (6_000, 257_328 + 8 * KIB + grown_indexes),
        (10_000, 443_600),
        (100_000, 4_855_584),
    ] {
        let mut cache = None;
        let size = grown(|| {
            let built = cache.insert(Sim::run(0, move |rt| async move {
                let cache = TtlCache::<u64, u64>::builder(capacity).default_ttl(None);
                cache.build(&rt).unwrap()
            }));
            built.insert_many((0..2 * capacity as u64).map(|key| (key, key)));
        });
        assert!(size <= most, "{capacity}: {size} bytes, expected {most}");
    }
}

/// All loads and leases but the last few have ended.
#[test]
fn memory_shrinks_after_most_loads_have_finished() {
    let cache = Sim::run(0, |rt| async move { TtlCache::<u64, u64>::builder(100).build(&rt) });
    let cache = cache.unwrap();
    type Load<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
    let load = |key: u64| -> Load<'_> {
        let cache = &cache;
        Box::pin(async move {
            drop(cache.get_or_load(&key, pending::<Result<u64, Infallible>>).await);
        })
    };
    let mut loads = Vec::with_capacity(10_000);
    let mut leases = Vec::with_capacity(10_000);
    let peak = grown(|| {
        for key in 0..10_000 {
            let mut load = load(key);
            assert!(load.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            loads.push(load);
            leases.push(cache.lease(&(key + 10_000)));
        }
    });
    let left = peak
        + grown(|| {
            drop(loads.drain(..9_999));
            drop(leases.drain(..9_999));
        });
    assert!(peak > 1_000 * KIB && left < 10 * KIB, "{left} of {peak} bytes");
    assert!(leases[0].is_valid());
}

#[test]
fn consumed_invalidations_free_their_memory() {
    let (invalidator, told) = Invalidations::channel(100_000).unwrap();
    let mut told = futures::executor::block_on_stream(told);
    let peak = grown(|| (0..100_000_u32).for_each(|key| invalidator.key(key.to_le_bytes())));
    let left = peak + grown(|| assert_eq!(told.by_ref().take(99_999).count(), 99_999));
    assert!(peak > 3_000 * KIB && left < 8 * KIB, "{left} of {peak} bytes");
}

/// The list of removals for the listener.
#[test]
fn a_listener_leaves_nothing_behind() {
    let cache = Sim::run(0, |rt| async move {
        TtlCache::<u64, u64>::builder(100_000).shards(1).on_removed(|_, _, _| {}).build(&rt)
    });
    let cache = cache.unwrap();
    let left = grown(|| {
        cache.insert_many((0..100_000).map(|key| (key, key)));
        cache.clear();
    });
    assert!(left < KIB, "{left} bytes were not freed");
}
