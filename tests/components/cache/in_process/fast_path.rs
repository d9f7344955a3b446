//! A full cache without expiry, listener or weights inserts through a fast path, with no observable
//! difference.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{Eviction, KeyedState, TtlCache};
use mtaio_sim::{Explore, Sim};

use crate::cache::in_process::below;

/// A listener forces a cache onto the slow path. Leases and a few expiring entries do so temporarily.
#[test]
fn a_cache_keeps_the_same_entries_with_a_listener() {
    Sim::explore(Explore::new().seeds(0..8), |rt| async move {
        let policies = [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo];
        for eviction in policies {
            let (capacity, secret) = (2 + below(&rt, 100), below(&rt, 1 << 30) as u64);
            let builder = || {
                let builder =
                    TtlCache::<usize, usize>::builder(capacity).default_ttl(None).shards(2);
                builder
                    .eviction(eviction)
                    .ttl_jitter(0.0)
                    .hasher(KeyedState::with_keys(secret, 1, 2, 3))
            };
            let caches = [builder(), builder().on_removed(|_, _, _| {})]
                .map(|builder| builder.build_with_hasher(&rt).unwrap());
            for step in 0..3_000 {
                let (key, action) = (below(&rt, 3 * capacity), below(&rt, 20));
                let [short, long] = caches.each_ref().map(|cache| match action {
                    0 => cache.remove(&key),
                    1 => {
                        let lease = cache.lease(&key);
                        cache.insert(key, step);
                        assert!(!lease.fill(0), "the fill should fail after the key changed");
                        None
                    }
                    2 if step > 2_500 => {
                        cache.insert_with_ttl(key, step, Duration::from_secs(1));
                        None
                    }
                    3..10 => {
                        cache.insert(key, step);
                        None
                    }
                    _ => cache.get(&key),
                });
                assert_eq!(short, long, "{eviction:?}, step {step}");
                if step > 2_500 {
                    rt.sleep(Duration::from_millis(50)).await;
                }
            }
            let [short, long] =
                caches.map(|cache| (cache.iter().collect::<Vec<_>>(), cache.stats()));
            assert!(short.1.evictions > 0);
            assert_eq!(short, long, "{eviction:?}");
        }
    });
}

/// Records the length of its cache when it is dropped, and panics.
struct Curious(Weak<TtlCache<u32, Self>>, Arc<AtomicUsize>);

impl Drop for Curious {
    fn drop(&mut self) {
        if let Some(cache) = self.0.upgrade() {
            self.1.store(cache.len(), Ordering::Relaxed);
            panic!("on purpose");
        }
    }
}

#[test]
fn an_evicted_value_is_dropped_without_the_lock_and_may_panic() {
    Sim::run(0, |rt| async move {
        let cache = Arc::new(TtlCache::builder(1).default_ttl(None).build(&rt).unwrap());
        let seen = Arc::new(AtomicUsize::new(0));
        for key in [1, 2] {
            cache.insert(key, Curious(Arc::downgrade(&cache), Arc::clone(&seen)));
        }
        assert_eq!(seen.load(Ordering::Relaxed), 1);
        assert!(cache.contains(&2) && !cache.contains(&1));
    });
}
