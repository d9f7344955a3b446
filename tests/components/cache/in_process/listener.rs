//! The removal listener: it is called in order, before the operation returns, and without a lock.

use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use mtaio::cache::{RemovalCause, TtlCache};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Bomb, ms, on_every_runtime, watched};

type Told = Arc<Mutex<Vec<(u32, u32, RemovalCause)>>>;
type Cache = TtlCache<u32, u32>;

fn told(told: &Told) -> Vec<(u32, u32, RemovalCause)> {
    std::mem::take(&mut *told.lock().unwrap_or_else(PoisonError::into_inner))
}

fn push(told: &Told, key: u32, value: u32, cause: RemovalCause) {
    told.lock().unwrap_or_else(PoisonError::into_inner).push((key, value, cause));
}

async fn removals_are_reported_before_the_call_returns<R: Runtime>(rt: R) {
    let list = Told::default();
    let cache = TtlCache::builder(2)
        .on_removed({
            let list = Arc::clone(&list);
            move |key, value, cause| push(&list, *key, *value, cause)
        })
        .build(&rt)
        .expect("valid settings");
    cache.insert(1, 10);
    cache.insert(1, 11);
    assert_eq!(told(&list), [(1, 10, RemovalCause::Replaced)]);
    cache.insert(2, 20);
    cache.insert(3, 30);
    let left = told(&list);
    assert!(left.len() == 1 && left[0].2 == RemovalCause::Capacity, "{left:?}");
    let held = if left[0].0 == 1 { 2 } else { 1 };
    let value = cache.remove(&held);
    assert_eq!(
        told(&list),
        [(held, value.expect("the key should be cached"), RemovalCause::Removed)]
    );
    cache.insert_with_ttl(4, 40, Duration::ZERO);
    assert_eq!(told(&list), [(4, 40, RemovalCause::Expired)]);
    cache.clear();
    assert_eq!(told(&list), [(3, 30, RemovalCause::Removed)]);
}

async fn evictions_by_a_load_or_a_lease_are_reported<R: Runtime>(rt: R) {
    let list = Told::default();
    let cache = TtlCache::builder(1)
        .on_removed({
            let list = Arc::clone(&list);
            move |key, value, cause| push(&list, *key, *value, cause)
        })
        .build(&rt)
        .expect("valid settings");
    cache.insert(1, 10);
    let loaded = cache.get_or_load(&2, async || Ok::<_, String>(20)).await;
    assert_eq!(
        (loaded.expect("the load should succeed"), told(&list)),
        (20, vec![(1, 10, RemovalCause::Capacity)])
    );
    assert!(cache.lease(&3).fill(30));
    assert_eq!(told(&list), [(2, 20, RemovalCause::Capacity)]);
    // A value that is not inserted is not reported.
    let lease = cache.lease(&4);
    cache.invalidate(&4);
    assert!(!lease.fill(40));
    assert_eq!(told(&list), []);
}

async fn a_listener_may_use_the_cache<R: Runtime>(rt: R) {
    let list = Told::default();
    let own: Arc<OnceLock<Weak<Cache>>> = Arc::default();
    let cache = TtlCache::builder(100)
        .on_removed({
            let (list, own) = (Arc::clone(&list), Arc::clone(&own));
            move |key: &u32, value: &u32, cause| {
                push(&list, *key, *value, cause);
                let cache = own.get().and_then(Weak::upgrade).expect("should still be alive");
                // The entry is already gone. Removals by the listener are reported too.
                assert_eq!(cache.get(key), None);
                if *key > 0 {
                    cache.insert(key - 1, *value);
                    assert_eq!(cache.remove(&(key - 1)), Some(*value));
                }
            }
        })
        .build(&rt)
        .expect("valid settings");
    let cache = Arc::new(cache);
    own.set(Arc::downgrade(&cache)).expect("should be set only once");
    cache.insert(3, 7);
    assert_eq!(cache.remove(&3), Some(7));
    let expected: Vec<_> = (0..=3).rev().map(|key| (key, 7, RemovalCause::Removed)).collect();
    assert_eq!(told(&list), expected);
    assert_eq!(cache.stats().listener_panics, 0);
}

/// The listener finds no newer value when it is called for one that expired.
async fn an_expired_value_is_reported_before_the_next_one_is_there<R: Runtime>(rt: R) {
    type Insert = fn(&Cache);
    let inserts: [Insert; 3] = [
        |cache| cache.insert(1, 11),
        |cache| assert!(cache.lease(&1).fill(11)),
        |cache| assert_eq!(cache.get_or_insert_with(1, || 11), 11),
    ];
    for insert in inserts {
        for stale in [0, 60] {
            let list = Told::default();
            let own: Arc<OnceLock<Weak<Cache>>> = Arc::default();
            let cache = TtlCache::builder(100)
                .stale_on_error(Duration::from_secs(stale))
                .on_removed({
                    let (list, own) = (Arc::clone(&list), Arc::clone(&own));
                    move |key: &u32, value: &u32, cause| {
                        push(&list, *key, *value, cause);
                        let cache =
                            own.get().and_then(Weak::upgrade).expect("should still be alive");
                        assert_eq!(cache.get(key), None);
                    }
                })
                .build(&rt)
                .expect("valid settings");
            let cache = Arc::new(cache);
            own.set(Arc::downgrade(&cache)).expect("should be set only once");
            cache.insert_with_ttl(1, 10, ms(1));
            rt.sleep(ms(2)).await;
            insert(&cache);
            assert_eq!(told(&list), [(1, 10, RemovalCause::Expired)]);
            assert_eq!((cache.get(&1), cache.stats().listener_panics), (Some(11), 0));
        }
    }
}

/// It may still be returned instead of an error.
async fn an_expired_value_stays_if_the_next_one_is_not_inserted<R: Runtime>(rt: R) {
    let list = Told::default();
    let cache = TtlCache::builder(100)
        .stale_on_error(Duration::from_mins(1))
        .on_removed({
            let list = Arc::clone(&list);
            move |key, value, cause| push(&list, *key, *value, cause)
        })
        .build(&rt)
        .expect("valid settings");
    cache.insert_with_ttl(1, 10, ms(1));
    rt.sleep(ms(2)).await;
    let lease = cache.lease(&1);
    // It finds no valid value, and voids the lease.
    assert_eq!(cache.update(&1, |value| *value), None);
    assert!(!lease.fill(11));
    let old = cache.get_or_load(&1, async || Err::<u32, _>("down")).await;
    assert_eq!((old.ok(), told(&list)), (Some(10), vec![]));
}

async fn a_panic_of_the_listener_is_counted<R: Runtime>(rt: R) {
    let cache: Cache = TtlCache::builder(100)
        .on_removed(|key: &u32, _: &u32, _| assert!(*key != 1, "on purpose"))
        .build(&rt)
        .expect("valid settings");
    cache.insert_many([(1, 1), (2, 2)]);
    assert_eq!(cache.remove(&1), Some(1));
    assert_eq!(cache.remove(&2), Some(2));
    assert_eq!(cache.stats().listener_panics, 1);
}

async fn a_panicking_destructor_affects_no_other_entry<R: Runtime>(rt: R) {
    let cache: TtlCache<u32, Option<Bomb>> =
        TtlCache::builder(1).build(&rt).expect("valid settings");
    cache.insert(1, Some(Bomb("in the cache")));
    cache.insert(2, None);
    assert_eq!((cache.len(), cache.contains(&2)), (1, true));
}

on_every_runtime!(
    seeds = 5;
    removals_are_reported_before_the_call_returns,
    evictions_by_a_load_or_a_lease_are_reported,
    a_listener_may_use_the_cache,
    an_expired_value_is_reported_before_the_next_one_is_there,
    an_expired_value_stays_if_the_next_one_is_not_inserted,
    a_panic_of_the_listener_is_counted,
    a_panicking_destructor_affects_no_other_entry,
);

/// Each thread inserts increasing numbers under a few keys. All of them must be reported, in order per key.
#[test]
fn removals_of_a_key_are_reported_in_order_across_threads() {
    const THREADS: u32 = 4;
    const EACH: u32 = 5_000;
    watched("removals_of_a_key_are_reported_in_order_across_threads", || {
        let list = Told::default();
        let cache = mtaio_test::block_on(async {
            TtlCache::builder(64)
                .on_removed({
                    let list = Arc::clone(&list);
                    move |key, value, cause| push(&list, *key, *value, cause)
                })
                .build(&mtaio_smol::Smol::global())
                .unwrap()
        });
        thread::scope(|scope| {
            for thread in 0..THREADS {
                let (cache, list) = (&cache, &list);
                scope.spawn(move || {
                    for turn in 0..EACH {
                        // Each key belongs to one thread, so its values have an order.
                        cache.insert(thread * 8 + turn % 8, turn);
                        if turn % 7 == 0 {
                            let key = thread * 8 + turn % 8;
                            let value = cache.remove(&key);
                            let list = list.lock().unwrap_or_else(PoisonError::into_inner);
                            let last = list.iter().rev().find(|(it, ..)| *it == key);
                            // Reported before the call returned, by any thread.
                            assert!(value.is_none() || last.map(|last| last.1) == value);
                        }
                    }
                });
            }
        });
        cache.clear();
        let told = told(&list);
        assert_eq!(told.len() as u32, THREADS * EACH);
        for key in 0..THREADS * 8 {
            let values: Vec<u32> =
                told.iter().filter(|(it, ..)| *it == key).map(|(_, value, _)| *value).collect();
            assert!(values.windows(2).all(|two| two[0] < two[1]), "{key}: {values:?}");
        }
    });
}

/// Threads insert and remove the same keys. The listener finds a newer value only after a replacement.
#[test]
fn a_removal_is_reported_before_the_keys_next_insert_across_threads() {
    watched("a_removal_is_reported_before_the_keys_next_insert_across_threads", || {
        let own: Arc<OnceLock<Weak<TtlCache<u32, u32>>>> = Arc::default();
        let cache = TtlCache::<u32, u32>::builder(4)
            .default_ttl(Duration::from_micros(5))
            .on_removed({
                let own = Arc::clone(&own);
                move |key, _, cause| {
                    let cache = own.get().and_then(Weak::upgrade).unwrap();
                    assert!(cause == RemovalCause::Replaced || cache.get(key).is_none());
                }
            })
            .build(&mtaio_smol::Smol::global())
            .unwrap();
        let cache = Arc::new(cache);
        own.set(Arc::downgrade(&cache)).unwrap();
        thread::scope(|scope| {
            for thread in 0..4 {
                let cache = &cache;
                scope.spawn(move || {
                    for turn in 0..5_000 {
                        cache.insert((thread + turn) % 6, turn);
                        cache.remove(&(turn % 6));
                    }
                });
            }
        });
        assert_eq!(cache.stats().listener_panics, 0);
    });
}

/// Even one that would insert a value after a miss.
#[test]
fn a_hit_does_not_wait_for_the_listener() {
    watched("a_hit_does_not_wait_for_the_listener", || {
        let own: Arc<OnceLock<Weak<TtlCache<u32, u32>>>> = Arc::default();
        let cache = TtlCache::<u32, u32>::builder(100)
            .on_removed({
                let own = Arc::clone(&own);
                move |_, _, _| {
                    let cache = own.get().and_then(Weak::upgrade).unwrap();
                    let hit = || (cache.get(&2), cache.get_or_insert_with(2, || 0));
                    let hit = thread::scope(|scope| scope.spawn(hit).join());
                    assert_eq!(hit.unwrap(), (Some(20), 20));
                }
            })
            .build(&mtaio_smol::Smol::global())
            .unwrap();
        let cache = Arc::new(cache);
        own.set(Arc::downgrade(&cache)).unwrap();
        cache.insert_many([(1, 10), (2, 20)]);
        assert_eq!((cache.remove(&1), cache.stats().listener_panics), (Some(10), 0));
    });
}
