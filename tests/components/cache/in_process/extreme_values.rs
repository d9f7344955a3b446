//! Extreme settings and values.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mtaio::cache::{Eviction, KeyedState, TtlCache};
use mtaio::{ConfigError, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, watched};

fn on_sim<F: Future<Output = ()>>(scenario: impl Fn(Sim) -> F) {
    Sim::explore(Explore::new().seeds(0..5), scenario);
}

#[test]
fn invalid_settings_are_rejected_by_name() {
    on_sim(|rt| async move {
        let refused = |built: Result<TtlCache<u32, u32>, ConfigError>| built.unwrap_err().field();
        let cache = |capacity| TtlCache::<u32, u32>::builder(capacity);
        assert_eq!(refused(TtlCache::new(&rt, 0)), "capacity");
        assert_eq!(refused(cache(usize::MAX).build(&rt)), "capacity");
        for shards in [0, 3, 16] {
            assert_eq!(refused(cache(8).shards(shards).build(&rt)), "shards");
        }
        assert_eq!(refused(cache(8).default_ttl(Duration::ZERO).build(&rt)), "default_ttl");
        assert_eq!(refused(cache(8).default_ttl(Duration::MAX).build(&rt)), "default_ttl");
        assert_eq!(refused(cache(8).time_to_idle(Duration::ZERO).build(&rt)), "time_to_idle");
        for fraction in [-0.1, 1.1, f64::NAN] {
            assert_eq!(refused(cache(8).ttl_jitter(fraction).build(&rt)), "ttl_jitter");
        }
        for fraction in [0.0, 1.0, f64::NAN] {
            assert_eq!(refused(cache(8).refresh_ahead(fraction).build(&rt)), "refresh_ahead");
        }
        for patience in [Duration::ZERO, Duration::MAX] {
            assert_eq!(refused(cache(8).load_patience(patience).build(&rt)), "load_patience");
        }
        assert_eq!(refused(cache(8).stale_on_error(Duration::MAX).build(&rt)), "stale_on_error");
        let stale = cache(8).stale_while_revalidate(Duration::MAX);
        assert_eq!(refused(stale.build(&rt)), "stale_while_revalidate");
    });
}

#[test]
fn extreme_ttls() {
    on_sim(|rt| async move {
        let cache = TtlCache::new(&rt, 100).unwrap();
        cache.insert_with_ttl("none", 1, Duration::ZERO);
        cache.insert_with_ttl("all", 2, Duration::MAX);
        cache.insert_with_ttl("tick", 3, Duration::from_nanos(1));
        cache.insert("default", 4);
        assert_eq!((cache.get("none"), cache.len()), (None, 3));
        assert_eq!(cache.get("tick"), Some(3));
        rt.sleep(Duration::from_nanos(1)).await;
        assert_eq!(cache.get("tick"), None);
        rt.sleep(Duration::from_mins(5) - Duration::from_nanos(2)).await;
        assert_eq!(cache.get("default"), Some(4));
        rt.sleep(Duration::from_nanos(1)).await;
        assert_eq!(cache.get("default"), None);
        rt.sleep(Duration::from_secs(1 << 33)).await;
        assert_eq!(cache.get("all"), Some(2));
        // A value with a time to live of zero removes the existing value.
        cache.insert_with_ttl("all", 5, Duration::ZERO);
        assert_eq!((cache.get("all"), cache.len()), (None, 0));
    });
}

#[test]
fn an_overweight_value_is_never_inserted() {
    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10)
            .weigher(|_, value| *value)
            .shards(1)
            .build(&rt)
            .unwrap();
        cache.insert(1, 10);
        cache.insert(2, 11);
        assert_eq!((cache.get(&1), cache.get(&2)), (Some(10), None));
        cache.insert(1, 11);
        assert_eq!((cache.get(&1), cache.weight(), cache.stats().rejections), (None, 0, 2));
        // A weight of 0 counts as 1.
        cache.insert_many((0..20).map(|key| (key, 0)));
        assert_eq!((cache.len(), cache.weight()), (10, 10));
        let grown = cache.iter().next().unwrap().0;
        cache.update(&grown, |value| *value = 8);
        assert!(cache.weight() <= 10, "{}", cache.weight());
        cache.insert(99, 1);
        let held = cache.iter().next().unwrap().0;
        cache.update(&held, |value| *value = 11);
        assert!(!cache.contains(&held));
    });
}

#[test]
fn an_expired_value_is_freed_when_it_is_read() {
    on_sim(|rt| async move {
        let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 10).unwrap());
        for turn in 1..3 {
            cache.insert_with_ttl(1, 1, ms(1));
            rt.sleep(ms(1)).await;
            if turn == 1 {
                assert_eq!(cache.get(&1), None);
            } else {
                let load = || async { Err::<u32, _>("down") };
                assert!(cache.get_or_refresh(&1, load).await.is_err());
            }
            assert_eq!((cache.len(), cache.stats().expirations), (0, turn));
        }
    });
}

/// The destructor of a key may use the cache.
#[test]
fn a_removed_key_is_dropped_without_a_lock() {
    struct Key(u32, Weak<TtlCache<Self, u32>>);

    impl PartialEq for Key {
        fn eq(&self, other: &Self) -> bool {
            self.0 == other.0
        }
    }

    impl Eq for Key {}

    impl Hash for Key {
        fn hash<H: Hasher>(&self, state: &mut H) {
            self.0.hash(state);
        }
    }

    impl Drop for Key {
        fn drop(&mut self) {
            if let Some(cache) = self.1.upgrade() {
                assert!(cache.is_empty());
            }
        }
    }

    watched("a_removed_key_is_dropped_without_a_lock", || {
        on_sim(|rt| async move {
            let cache = Arc::new(TtlCache::new(&rt, 10).unwrap());
            cache.insert(Key(1, Arc::downgrade(&cache)), 7);
            assert_eq!(cache.remove(&Key(1, Weak::new())), Some(7));
        });
    });
}

#[test]
fn a_function_that_finds_no_value_is_dropped_without_a_lock() {
    struct Looks(Arc<TtlCache<u32, u32>>);

    impl Drop for Looks {
        fn drop(&mut self) {
            assert_eq!(self.0.get(&1), None);
        }
    }

    watched("a_function_that_finds_no_value_is_dropped_without_a_lock", || {
        on_sim(|rt| async move {
            let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 10).unwrap());
            let looks = Looks(Arc::clone(&cache));
            assert_eq!(cache.update(&1, move |_| drop(looks)), None);
        });
    });
}

#[test]
fn a_capacity_of_one() {
    for eviction in [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo] {
        on_sim(move |rt| async move {
            let cache = TtlCache::<u32, u32>::builder(1).eviction(eviction).build(&rt);
            let cache = cache.unwrap();
            for key in 0..10 {
                cache.insert(key, key);
                assert_eq!((cache.get(&key), cache.len()), (Some(key), 1));
            }
        });
    }
}

type Change = fn(&TtlCache<u32, u32>, u32);

/// Even if it is next in line for eviction.
#[test]
fn a_value_that_gets_heavier_evicts_others() {
    let changes: [Change; 2] = [
        |cache, key| cache.insert(key, 8),
        |cache, key| assert_eq!(cache.update(&key, |weight| *weight = 8), Some(())),
    ];
    for eviction in [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo] {
        on_sim(move |rt| async move {
            let builder = TtlCache::<u32, u32>::builder(10).weigher(|_, weight| *weight);
            let cache = builder.eviction(eviction).build(&rt).unwrap();
            for (key, change) in (0..5).flat_map(|key| changes.map(|change| (key, change))) {
                cache.clear();
                cache.insert_many((0..5).map(|key| (key, 2)));
                for other in (0..5).filter(|other| *other != key) {
                    (0..4).for_each(|_| assert_eq!(cache.get(&other), Some(2)));
                }
                change(&cache, key);
                assert_eq!((cache.get(&key), cache.len()), (Some(8), 2), "{eviction:?}, {key}");
            }
        });
    }
}

/// The evicted entries are on probation, and together weigh less than its limit.
#[test]
fn a_value_that_grows_to_nearly_the_capacity_evicts_the_rest() {
    watched("a_value_that_grows_to_nearly_the_capacity_evicts_the_rest", || {
        on_sim(|rt| async move {
            let cache = TtlCache::<u32, u32>::builder(100).weigher(|_, weight| *weight);
            let cache = cache.build(&rt).unwrap();
            cache.insert_many([(1, 96), (2, 3), (1, 98)]);
            assert_eq!((cache.get(&1), cache.get(&2)), (Some(98), None));
        });
    });
}

#[test]
fn keys_and_values_may_be_zero_sized() {
    on_sim(|rt| async move {
        let cache = TtlCache::<(), ()>::new(&rt, 10).unwrap();
        cache.insert((), ());
        assert!(cache.contains(&()) && cache.invalidate(&()) && cache.is_empty());
    });
}

/// A full cache whose entries were all used, and one whose entries have all expired.
#[test]
fn the_work_per_operation_is_bounded() {
    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10_000).shards(1).default_ttl(ms(1));
        let cache = cache.build(&rt).unwrap();
        cache.insert_many((0..10_000).map(|key| (key, key)));
        (0..3).for_each(|_| (0..10_000).for_each(|key| assert!(cache.touch(&key))));
        cache.insert(10_000, 0);
        // It spares some that were used, and not all of them in turns.
        assert!(cache.contains(&0) && cache.stats().evictions == 1);
        rt.sleep(ms(1)).await;
        for inserted in 1..10 {
            cache.insert_with_ttl(20_000 + inserted, 0, None);
            let freed = cache.stats().expirations;
            assert!((1..=100 * u64::from(inserted)).contains(&freed), "{freed}");
        }
    });
}

#[test]
fn jitter_shortens_and_spreads() {
    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::builder(1_000)
            .default_ttl(ms(100))
            .ttl_jitter(0.5)
            .build(&rt)
            .unwrap();
        cache.insert_many((0..500).map(|key| (key, key)));
        rt.sleep(ms(50) - Duration::from_nanos(1)).await;
        assert_eq!(cache.iter().count(), 500);
        rt.sleep(ms(25)).await;
        let left = cache.iter().count();
        assert!((150..350).contains(&left), "{left} of 500 entries are left");
        rt.sleep(ms(25) + Duration::from_nanos(1)).await;
        assert_eq!(cache.iter().count(), 0);
    });
}

#[test]
fn closures_that_see_entries_in_place_may_not_use_the_cache() {
    fn refused<T>(name: &str, use_it: impl FnOnce() -> T) {
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            use_it();
        }));
        let panic = panic.unwrap_err();
        let words = panic.downcast_ref::<&str>().copied().map(String::from);
        let words = words.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap();
        assert!(words.contains("would wait for itself"), "{name}: {words}");
    }
    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::new(&rt, 10_000).unwrap();
        let other = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
        cache.insert_many([(1, 1), (2, 2)]);
        // This also applies to keys in other shards.
        for key in 1..40 {
            refused("with", || cache.with(&1, |_| cache.get(&key)));
            refused("update", || cache.update(&1, |_| cache.insert(key, 1)));
            refused("retain", || cache.retain(|_, _| cache.contains(&key)));
            let make = || cache.with(&key, |value| *value).unwrap_or(1);
            refused("get_or_insert_with", || cache.get_or_insert_with(1_000 + key, make));
            refused("lease", || cache.with(&1, |_| cache.lease(&key).is_valid()));
            refused("fill", || {
                let lease = cache.lease(&key);
                cache.with(&1, |_| lease.fill(1))
            });
            refused("len", || cache.with(&1, |_| cache.len()));
        }
        // Other caches can be used, and this one again after the closure.
        assert_eq!(cache.with(&1, |one| other.get_or_insert_with(5, || *one)), Some(1));
        let nested = cache.with(&1, |_| other.with(&5, |five| *five));
        assert_eq!((nested, cache.get(&2)), (Some(Some(1)), Some(2)));
    });
}

#[test]
fn changes_survive_a_panic_in_the_closure() {
    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
        cache.insert_many([(1, 1), (2, 2)]);
        let update = || {
            cache.update(&1, |value| {
                *value = 5;
                panic!("on purpose")
            })
        };
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(update)).is_err());
        assert_eq!((cache.get(&1), cache.get(&2)), (Some(5), Some(2)));
        let retain = || cache.retain(|_, _| panic!("on purpose"));
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(retain)).is_err());
        assert_eq!(cache.len(), 2);
    });
}

#[test]
fn a_custom_hasher_with_colliding_keys() {
    struct Constant;

    impl BuildHasher for Constant {
        type Hasher = std::hash::DefaultHasher;

        fn build_hasher(&self) -> Self::Hasher {
            std::hash::DefaultHasher::new()
        }

        fn hash_one<T: Hash>(&self, _: T) -> u64 {
            7
        }
    }

    on_sim(|rt| async move {
        let cache = TtlCache::<u32, u32>::builder(100).hasher(Constant).build_with_hasher(&rt);
        let cache = cache.unwrap();
        cache.insert_many((0..1_000).map(|key| (key, key)));
        assert!(cache.len() <= 100);
        assert!(cache.iter().all(|(key, value)| key == value && cache.get(&key) == Some(value)));
    });
}

/// Keys that collide under known hash seeds don't collide in a cache, which picks random ones. A
/// simulation seed always gives the same ones. Each shard has a share of the capacity.
#[test]
fn consecutive_integers_spread_over_all_shards() {
    on_sim(async |rt| {
        // With these secrets, the bits 32 to 35 of the hashes are the same for nearly all keys.
        let state = KeyedState::with_keys(0, 70_837, 70_837, 0);
        let wide =
            TtlCache::<u64, ()>::builder(10_000).hasher(state.clone()).build_with_hasher(&rt);
        let wide = wide.unwrap();
        wide.insert_many((0..5_000).map(|key| (key, ())));
        let narrow = TtlCache::<u32, ()>::builder(10_000).hasher(state).build_with_hasher(&rt);
        let narrow = narrow.unwrap();
        narrow.insert_many((0..5_000).map(|key| (key, ())));
        assert_eq!((wide.len(), narrow.len()), (5_000, 5_000));
    });
}

#[test]
fn the_hasher_is_keyed() {
    let known = KeyedState::with_keys(1, 2, 3, 4);
    let place = |state: &KeyedState, key: u64| state.hash_one(key) % 1_024;
    let chosen: Vec<u64> =
        (0..2_000_000).filter(|key| place(&known, *key) == 7).take(1_000).collect();
    assert_eq!(chosen.len(), 1_000);
    on_sim(move |rt| {
        let chosen = chosen.clone();
        async move {
            let drawn = KeyedState::new(&rt);
            let mut together = [0_u32; 1_024];
            for key in &chosen {
                together[place(&drawn, *key) as usize] += 1;
            }
            let most = together.iter().max().unwrap();
            assert!(*most < 12, "{most} of 1000 keys collide");
            let other = KeyedState::new(&rt);
            assert_ne!(drawn.hash_one(7_u64), other.hash_one(7_u64));
        }
    });
}

#[test]
fn bulk_operations_match_single_ones() {
    on_sim(|rt| async move {
        let cache = Arc::new(TtlCache::new(&rt, 100).unwrap());
        cache.insert_many([("one".to_owned(), 1), ("two".to_owned(), 2)]);
        assert_eq!(cache.get_many(["two", "six", "one"]), [Some(2), None, Some(1)]);
        assert_eq!(cache.remove_many(["one", "one"]), [Some(1), None]);
        assert_eq!((cache.len(), cache.stats().hit_rate()), (1, 2.0 / 3.0));
        assert!(format!("{cache:?}").contains("capacity: 100"));
    });
}
