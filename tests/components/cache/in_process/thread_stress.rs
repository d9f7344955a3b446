//! Many concurrent threads: no change is lost, no key gets another key's value, and all counts are exact.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use mtaio::cache::{Eviction, TtlCache};
use mtaio_smol::Smol;
use mtaio_test::{Bomb, Rng, is_soak, watched};

const THREADS: u64 = 4;

fn turns() -> u64 {
    if is_soak() { 2_000_000 } else { 20_000 }
}

#[test]
fn no_update_is_lost() {
    watched("no_update_is_lost", || {
        let cache = TtlCache::new(&Smol::global(), 1_000).unwrap();
        cache.insert_many((0..8).map(|key| (key, 0_u64)));
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for turn in 0..turns() {
                        cache.update(&(turn % 8), |count| *count += 1).unwrap();
                    }
                });
            }
        });
        let sum: u64 = (0..8).map(|key| cache.get(&key).unwrap()).sum();
        assert_eq!(sum, THREADS * turns());
    });
}

/// Other threads wait for a shard until they park, and resume when it is free.
#[test]
fn a_shard_may_be_locked_for_long() {
    watched("a_shard_may_be_locked_for_long", || {
        let cache = TtlCache::new(&Smol::global(), 10).unwrap();
        cache.insert(1, 0);
        let (locked, free) = (AtomicU64::new(0), AtomicU64::new(0));
        thread::scope(|scope| {
            scope.spawn(|| {
                cache.update(&1, |count| {
                    locked.store(1, Ordering::SeqCst);
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "it blocks its thread on purpose"
                    )]
                    thread::sleep(Duration::from_millis(50));
                    free.store(1, Ordering::SeqCst);
                    *count += 1;
                })
            });
            while locked.load(Ordering::SeqCst) == 0 {
                thread::yield_now();
            }
            for _ in 0..THREADS {
                scope.spawn(|| {
                    cache.update(&1, |count| *count += free.load(Ordering::SeqCst));
                });
            }
        });
        assert_eq!(cache.get(&1), Some(THREADS + 1));
    });
}

/// A change writes two numbers. Readers see both or none of them.
#[test]
fn no_partial_change_is_visible() {
    watched("no_partial_change_is_visible", || {
        let cache = TtlCache::<u64, [u64; 2]>::builder(64).shards(2).eviction(Eviction::Lru);
        let cache = cache.build(&Smol::global()).unwrap();
        cache.insert_many((0..4).map(|key| (key, [0; 2])));
        thread::scope(|scope| {
            for thread in 0..THREADS {
                let cache = &cache;
                scope.spawn(move || {
                    let mut seen = [0; 4];
                    for turn in 0..turns() {
                        let key = turn % 4;
                        if thread % 2 == 0 {
                            cache.update(&key, |[one, other]| {
                                *one += 1;
                                *other += 1;
                            });
                        }
                        let [one, other] = match turn % 3 {
                            0 => cache.with(&key, |halves| *halves).unwrap(),
                            _ => cache.get(&key).unwrap(),
                        };
                        assert!(one == other && one >= seen[key as usize]);
                        seen[key as usize] = one;
                    }
                });
            }
        });
        let sum: u64 = (0..4).map(|key| cache.get(&key).unwrap()[0]).sum();
        assert_eq!(sum, THREADS / 2 * turns());
    });
}

#[test]
fn each_value_is_created_only_once() {
    watched("each_value_is_created_only_once", || {
        let cache = TtlCache::new(&Smol::global(), 100_000).unwrap();
        let made = AtomicU64::new(0);
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for key in 0..2_000 {
                        let make = || made.fetch_add(1, Ordering::Relaxed);
                        cache.get_or_insert_with(key, make);
                    }
                });
            }
        });
        assert_eq!(made.load(Ordering::Relaxed), 2_000);
        assert_eq!(cache.stats().gets(), THREADS * 2_000);
    });
}

fn torture(eviction: Eviction) {
    let told = Arc::new(AtomicU64::new(0));
    let cache = TtlCache::<u64, (u64, Box<u64>)>::builder(200)
        .shards(4)
        .eviction(eviction)
        .weigher(|key, _| (key % 3) as u32)
        .default_ttl(Duration::from_micros(500))
        .time_to_idle(Duration::from_micros(200))
        .on_removed({
            let told = Arc::clone(&told);
            move |key, (owner, _), _| {
                assert_eq!(key, owner);
                told.fetch_add(1, Ordering::Relaxed);
            }
        })
        .build(&Smol::global())
        .expect("valid settings");
    let gets = AtomicU64::new(0);
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let (cache, gets) = (&cache, &gets);
            scope.spawn(move || {
                let mut rng = Rng::new(thread);
                for _ in 0..turns() {
                    let key = rng.below(400);
                    match rng.below(16) {
                        0..=3 => cache.insert(key, (key, Box::new(key))),
                        4 => drop(cache.remove(&key)),
                        5 => assert!(cache.touch(&key) || key < 400),
                        6 => drop(cache.update(&key, |(owner, _)| assert_eq!(*owner, key))),
                        7 if key == 7 => cache.clear(),
                        7 if key == 8 => cache.retain(|key, _| key % 2 == 0),
                        7 if key == 9 => cache.run_maintenance(),
                        8 => assert!(cache.weight() <= 200),
                        _ => {
                            gets.fetch_add(1, Ordering::Relaxed);
                            if let Some((owner, boxed)) = cache.get(&key) {
                                assert_eq!((owner, *boxed), (key, key));
                            }
                        }
                    }
                }
            });
        }
    });
    cache.clear();
    let stats = cache.stats();
    assert_eq!(stats.gets(), gets.load(Ordering::Relaxed));
    assert_eq!((stats.len, stats.weight, stats.listener_panics), (0, 0, 0));
    assert_eq!(told.load(Ordering::Relaxed), stats.insertions);
    let left = stats.evictions + stats.expirations + stats.replacements + stats.removals;
    assert_eq!(left + stats.rejections, stats.insertions);
}

#[test]
fn s3fifo_on_threads() {
    watched("s3fifo_on_threads", || torture(Eviction::S3Fifo));
}

#[test]
fn lru_on_threads() {
    watched("lru_on_threads", || torture(Eviction::Lru));
}

#[test]
fn lfu_on_threads() {
    watched("lfu_on_threads", || torture(Eviction::Lfu));
}

#[test]
fn fifo_on_threads() {
    watched("fifo_on_threads", || torture(Eviction::Fifo));
}

/// Listeners and loads that use the same cache don't block each other.
#[test]
fn listeners_and_loaders_that_use_the_cache_do_not_deadlock() {
    watched("listeners_and_loaders_that_use_the_cache_do_not_deadlock", || {
        let own = Arc::new(std::sync::OnceLock::new());
        let cache = TtlCache::<u64, u64>::builder(64)
            .shards(8)
            .on_removed({
                let own: Arc<std::sync::OnceLock<std::sync::Weak<TtlCache<u64, u64>>>> =
                    Arc::clone(&own);
                move |key, value, _| {
                    let Some(cache) = own.get().and_then(std::sync::Weak::upgrade) else { return };
                    // Another key, usually in another shard.
                    cache.get(&(key + 1));
                    if *value > 0 {
                        cache.insert(key + 1, value / 2);
                    }
                }
            })
            .build(&Smol::global())
            .unwrap();
        let cache = Arc::new(cache);
        assert!(own.set(Arc::downgrade(&cache)).is_ok());
        let turns = turns() / 10;
        thread::scope(|scope| {
            for thread in 0..THREADS {
                let cache = &cache;
                scope.spawn(move || {
                    let mut rng = Rng::new(thread);
                    for _ in 0..turns {
                        let key = rng.below(100);
                        let load = || async {
                            cache.insert(key + 50, key);
                            Ok::<_, std::convert::Infallible>(key)
                        };
                        let loaded = smol::block_on(cache.get_or_load(&key, load));
                        loaded.unwrap();
                        cache.remove(&(key + 1));
                    }
                });
            }
        });
        assert_eq!(cache.stats().listener_panics, 0);
        assert!(cache.len() <= 64);
    });
}

#[test]
fn ten_thousand_callers_load_once() {
    watched("ten_thousand_callers_load_once", || {
        let host = |rt: Smol| async move {
            let cache = Arc::new(TtlCache::<u64, u64>::builder(10).build(&rt).unwrap());
            let loads = Arc::new(AtomicU64::new(0));
            let callers: Vec<_> = (0..10_000)
                .map(|_| {
                    let (rt, cache, loads) = (rt.clone(), Arc::clone(&cache), Arc::clone(&loads));
                    mtaio::RuntimeExt::spawn(&rt.clone(), async move {
                        let load = || async {
                            loads.fetch_add(1, Ordering::Relaxed);
                            mtaio::RuntimeExt::sleep(&rt, Duration::from_millis(50)).await;
                            Ok::<_, std::convert::Infallible>(7)
                        };
                        cache.get_or_load(&1, load).await.unwrap()
                    })
                })
                .collect();
            for caller in callers {
                assert_eq!(caller.await.unwrap(), 7);
            }
            assert_eq!(loads.load(Ordering::Relaxed), 1);
        };
        <mtaio_test::SmolOwn as mtaio_test::Host>::run(host);
    });
}

#[test]
fn values_that_are_not_clone_can_be_read_in_place() {
    let cache = TtlCache::<u64, Option<Bomb>>::new(&Smol::global(), 10).unwrap();
    cache.insert(1, None);
    assert_eq!(cache.with(&1, Option::is_none), Some(true));
    assert!(cache.invalidate(&1) && !cache.invalidate(&1));
}
