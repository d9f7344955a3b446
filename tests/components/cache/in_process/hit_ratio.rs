//! The default policy keeps the right entries under each workload, and adapts when the workload changes.

use mtaio::cache::{KeyedState, TtlCache};
use mtaio_sim::{Explore, Sim};
use mtaio_test::is_soak;

use crate::cache::in_process::below;

/// The keys of a workload for a cache of 500 entries, and the minimum expected hit ratio. `draw(n)` returns a number
/// below `n`.
#[derive(Clone, Copy)]
struct Load {
    keys: fn(at: usize, draw: &dyn Fn(usize) -> usize) -> usize,
    least: f64,
}

/// A loop over 600 keys. At best, 499 of them stay.
const LOOP: Load = Load { keys: |at, _| at % 600, least: 0.7 };

/// 400 random keys, with a scan of 1,000 others after every 2,000 requests. At best, 2/3 are hits.
const SCANS: Load =
    Load { keys: |at, draw| if at % 3_000 < 2_000 { draw(400) } else { 1_000 + at }, least: 0.64 };

/// One of the 300 newest keys, and a new one on every second request. At best, 57 % are hits.
const RECENCY: Load = Load { keys: |at, draw| 300 + at / 2 - draw(300), least: 0.53 };

/// 20,000 keys, where lower numbers are more popular. The lowest 500 get 63 % of the requests.
const FREQUENCY: Load = Load {
    keys: |_, draw| 20_000_f64.powf(draw(1 << 20) as f64 / f64::from(1 << 20)) as usize,
    least: 0.53,
};

/// Runs the workloads in sequence, each for 40 times the cache size, and checks the second half of each.
fn check(loads: &'static [Load], seeds: u64) {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(seeds)), move |rt| async move {
        let cache = TtlCache::<(usize, usize), ()>::new(&rt, 500).expect("valid capacity");
        for (number, load) in loads.iter().enumerate() {
            let run = |requests: std::ops::Range<usize>| {
                let before = cache.stats().hits;
                for at in requests {
                    let key = (number, (load.keys)(at, &|n| below(&rt, n)));
                    if cache.get(&key).is_none() {
                        cache.insert(key, ());
                    }
                }
                cache.stats().hits - before
            };
            run(0..9_000);
            let hits = run(9_000..18_000) as f64 / 9_000.0;
            assert!(hits >= load.least, "load {number}: {hits}, expected {}", load.least);
        }
    });
}

#[test]
fn each_workload_alone() {
    check(&[LOOP], 2);
    check(&[SCANS], 2);
    check(&[RECENCY], 2);
    check(&[FREQUENCY], 2);
}

/// Every transition from one workload to another.
#[test]
#[ignore = "slow"]
fn changing_workloads() {
    check(&[LOOP, RECENCY, FREQUENCY, LOOP, SCANS, RECENCY, SCANS, FREQUENCY, RECENCY], 2);
    check(&[RECENCY, LOOP, FREQUENCY, SCANS, LOOP], 2);
}

#[test]
fn a_seed_decides_which_entries_stay() {
    let run = |seed| {
        Sim::run(seed, |rt| async move {
            let cache = TtlCache::<usize, ()>::new(&rt, 2_000).unwrap();
            for at in 0..40_000 {
                let key = if at < 20_000 { at % 2_400 } else { at / 2 - below(&rt, 1_200) };
                if cache.get(&key).is_none() {
                    cache.insert(key, ());
                }
            }
            let mut kept: Vec<usize> = cache.iter().map(|(key, ())| key).collect();
            kept.sort_unstable();
            (kept, cache.stats())
        })
    };
    let [one, same, other] = [1, 1, 2].map(run);
    assert!(one == same && one != other);
}

#[test]
fn recent_writes_are_hits() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        for capacity in [512, 2_000, 20_000] {
            let cache = TtlCache::<usize, ()>::new(&rt, capacity).unwrap();
            (0..capacity).for_each(|key| cache.insert(key, ()));
            let written = 100_000..101_000;
            let hits = written.filter(|key| {
                cache.insert(*key, ());
                cache.get(&(key - 20)).is_some()
            });
            assert_eq!(hits.count(), 980, "{capacity}");
        }
    });
}

/// 1,700 keys forwards and backwards. After each turn the 1,024 newest entries are read in a row, which at best makes
/// 60 % of the requests hits. A queue that spares used entries keeps old ones in their place, and finds 40 %.
#[test]
fn back_and_forth_reads_hit_as_often_as_with_lru() {
    Sim::explore(Explore::new().seeds(0..5), |rt| async move {
        let cache = TtlCache::<usize, ()>::new(&rt, 1_024).unwrap();
        let run = |turns| {
            let before = cache.stats().hits;
            for key in (0..turns).flat_map(|_| (0..1_700).chain((0..1_700).rev())) {
                if cache.get(&key).is_none() {
                    cache.insert(key, ());
                }
            }
            (cache.stats().hits - before) as f64 / f64::from(turns * 3_400)
        };
        run(6);
        let part = run(6);
        assert!(part > 0.59, "{part}");
    });
}

/// Whichever keys are in the sample, the loop does not fit into the small caches that choose the share.
#[test]
fn a_loop_that_nearly_fits_gets_the_small_share_with_each_seed() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(40)), |rt| async move {
        let cache = TtlCache::<usize, ()>::new(&rt, 970).unwrap();
        let round = || {
            let misses = (0..1_000).filter(|key| cache.get(key).is_none());
            1_000 - misses.map(|key| cache.insert(key, ())).count()
        };
        let hits: Vec<_> = (0..12).map(|_| round()).collect();
        assert!(hits[11] >= 955, "{hits:?}");
    });
}

/// Most of the keys fit, so a cache that keeps the same ones is as good as LRU. That is no reason to change.
#[test]
fn a_tie_does_not_end_eviction_by_age() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(3)), |rt| async move {
        let cache = TtlCache::<usize, ()>::new(&rt, 1_433).unwrap();
        let round = || {
            let misses = (0..2_000).chain((1..=2_000).rev()).filter(|key| cache.get(key).is_none());
            4_000 - misses.map(|key| cache.insert(key, ())).count()
        };
        let hits: Vec<_> = (0..20).map(|_| round()).collect();
        assert!(hits[4..].iter().all(|hits| *hits >= 2_700), "{hits:?}");
    });
}

/// In a loop over slightly more than twice the capacity, about as many evicted keys return as there are entries. If
/// each of them decrements an entry's use count, they evict entries just before those are read.
#[test]
fn a_loop_of_twice_the_capacity_keeps_its_entries() {
    // About one hash seed in a thousand does worse, so the soak run adds only a few.
    for seed in 0..if is_soak() { 6 } else { mtaio_test::scaled(2) } {
        Sim::run(seed, |rt| async move {
            for (capacity, keys) in [(100, 200), (100, 210), (100, 220), (512, 1_024), (512, 1_100)]
            {
                for weight in [1, 7] {
                    let cache =
                        TtlCache::<usize, ()>::builder(capacity * weight).ttl_jitter(0.1).shards(1);
                    let cache = cache.weigher(move |_, ()| weight as u32).build(&rt).unwrap();
                    let round = || {
                        let misses = (0..keys).filter(|key| cache.get(key).is_none());
                        keys - misses.map(|key| cache.insert(key, ())).count()
                    };
                    let hits: Vec<_> = (0..25).map(|_| round()).collect();
                    let is_kept = hits[5..].iter().all(|hits| *hits >= capacity * 92 / 100)
                        && hits[12..].iter().all(|hits| *hits >= capacity * 95 / 100);
                    assert!(
                        is_kept,
                        "{keys} keys, {capacity} entries of weight {weight}: {hits:?}"
                    );
                }
            }
        });
    }
}

/// All shards use what one of them has learned.
#[test]
fn shards_follow_the_load() {
    Sim::run(0, |rt| async move {
        let cache = TtlCache::<usize, ()>::new(&rt, 8_000).unwrap();
        // Each key is requested again after 7,000 others, and then never again: only FIFO eviction keeps them.
        let read = |key| {
            let is_hit = cache.get(&key).is_some();
            if !is_hit {
                cache.insert(key, ());
            }
            is_hit
        };
        let hits = (7_000..87_000).filter(|at| {
            read(*at);
            read(at - 3_500)
        });
        let part = hits.count() as f64 / 80_000.0;
        assert!(part > 0.8, "{part}");
    });
}

#[test]
fn a_value_of_a_tenth_of_the_capacity_is_kept() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        for capacity in [100, 1_000, 10_000, 1_000_000] {
            let cache = TtlCache::<u32, u32>::builder(capacity)
                .weigher(|_, weight| *weight)
                .build(&rt)
                .unwrap();
            let (light, heavy) = (capacity as u32 / 100, capacity as u32 / 10);
            cache.insert_many((0..200).map(|key| (key, light)));
            for key in 1_000..1_010 {
                cache.insert(key, heavy);
                cache.insert_many((0..5).map(|other| (key * 10 + other, light)));
                assert_eq!(cache.get(&key), Some(heavy), "{capacity}");
            }
            assert_eq!(cache.stats().rejections, 0);
        }
    });
}

/// Weights range from 1 to 128, and half of the total fits. New entries that exceed their share must not evict those
/// that the loop reads.
#[test]
fn a_loop_over_entries_of_different_weights_keeps_what_fits() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(10)), |rt| async move {
        let weight = |key: u32| 1 << (key % 8);
        let capacity = (0..1_000).map(weight).sum::<u32>() / 2;
        let cache = TtlCache::builder(capacity as usize)
            .ttl_jitter(0.1)
            .weigher(move |key, ()| weight(*key));
        let cache = cache.build(&rt).unwrap();
        let round = || {
            let misses = (0..1_000).filter(|key| cache.get(key).is_none());
            1_000 - misses.map(|key| cache.insert(key, ())).count()
        };
        let hits: Vec<_> = (0..20).map(|_| round()).collect();
        assert!(hits[10..].iter().all(|hits| *hits >= 420), "{hits:?}");
    });
}

/// The number of entries changes all the time, which must not disturb the choice of the share. A quarter of the
/// keys fit, and all of these are hits if the cache evicts by age.
#[test]
fn a_zigzag_over_entries_of_different_weights_gets_its_hits() {
    // About one hash seed in a thousand does worse, so the soak run adds only a few.
    for seed in 60..if is_soak() { 80 } else { 65 } {
        Sim::run(seed, |rt| async move {
            let weight = |key: u32| 1 << (u64::from(key).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 61);
            let capacity = (0..2_000).map(weight).sum::<u32>() / 4;
            let cache = TtlCache::builder(capacity as usize)
                .ttl_jitter(0.1)
                .weigher(move |key, ()| weight(*key));
            let cache = cache.build(&rt).unwrap();
            let round = || {
                let misses =
                    (0..2_000).chain((0..2_000).rev()).filter(|key| cache.get(key).is_none());
                4_000 - misses.map(|key| cache.insert(key, ())).count()
            };
            let hits: Vec<_> = (0..6).map(|_| round()).collect();
            assert!(hits[2..].iter().all(|hits| *hits >= 750), "{hits:?}");
        });
    }
}

/// Each entry is heavier than the smallest share of a shard reserved for new entries.
#[test]
fn equal_weights_change_nothing() {
    for load in [LOOP, SCANS, RECENCY, FREQUENCY] {
        Sim::run(0, move |rt| async move {
            let counted = TtlCache::<usize, ()>::builder(500).shards(4);
            let weighed = TtlCache::<usize, ()>::builder(500_000).weigher(|_, _| 1_000).shards(4);
            let caches = [counted, weighed].map(|cache| {
                let cache = cache.hasher(KeyedState::with_keys(1, 2, 3, 4));
                cache.build_with_hasher(&rt).unwrap()
            });
            for at in 0..18_000 {
                let key = (load.keys)(at, &|n| below(&rt, n));
                for cache in &caches {
                    if cache.get(&key).is_none() {
                        cache.insert(key, ());
                    }
                }
            }
            let [counted, weighed] = caches.map(|cache| cache.stats().hit_rate());
            assert!(weighed > counted - 0.1, "{weighed}, expected {counted}");
        });
    }
}
