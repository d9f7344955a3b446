//! Clones of a cache share everything, and the cache lives until the last one is dropped.

use std::convert::Infallible;
use std::hash::{BuildHasher, DefaultHasher};
use std::sync::Arc;

use mtaio::cache::{Invalidate, cached};
use mtaio::monitor::Registry;
use mtaio::settings::CacheSettings;
use mtaio::time::timeout;
use mtaio::{EventEmitter, Runtime, RuntimeExt, TtlCache};
use mtaio_test::{Gate, eventually, in_virtual_time, ms, on_every_runtime};

/// A value whose strong count shows whether a cache still holds it.
type Probe = Arc<()>;

fn is_held(probe: &Probe) -> bool {
    Arc::strong_count(probe) > 1
}

async fn clones_share_entries_settings_and_stats<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
    let clone = cache.clone();

    cache.insert(1, 10);
    assert_eq!((clone.get(&1), cache.stats().hits), (Some(10), 1));
    let lease = cache.lease(&1);
    assert!(clone.invalidate(&1));
    assert!(!lease.fill(11));

    clone.apply(&CacheSettings { capacity: 20, ..CacheSettings::default() }).unwrap();
    assert_eq!(cache.capacity(), 20);
}

async fn clones_share_a_load<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
    let gate = Gate::default();
    let callers = [10, 11].map(|value| {
        let cache = cache.clone();
        let gate = gate.clone();
        let load = async move || {
            gate.passed().await;
            Ok::<u32, Infallible>(value)
        };
        rt.spawn(async move { cache.get_or_refresh(&1, load).await.unwrap() })
    });
    eventually(&rt, "both callers have missed", || cache.stats().misses == 2).await;

    gate.open();
    let [first, second] = callers;
    assert_eq!(first.await.unwrap(), second.await.unwrap());
    assert_eq!(cache.stats().loads, 1);
}

async fn nothing_inside_has_to_be_clone<R: Runtime>(rt: R) {
    #[derive(Hash, PartialEq, Eq)]
    struct Unique;

    impl BuildHasher for Unique {
        type Hasher = DefaultHasher;

        fn build_hasher(&self) -> DefaultHasher {
            DefaultHasher::new()
        }
    }

    let cache = TtlCache::builder(10).hasher(Unique).build_with_hasher(&rt).unwrap();
    let clone = cache.clone();
    clone.insert(Unique, Unique);
    assert!(cache.contains(&Unique));
}

async fn invalidation_lasts_until_the_last_clone_is_dropped<R: Runtime>(rt: R) {
    let probe = Probe::default();
    let emitter = EventEmitter::new();
    let cache = TtlCache::<u32, Probe>::new(&rt, 10).unwrap();
    cache.insert_many([(1, Arc::clone(&probe)), (2, Arc::clone(&probe))]);
    let listener = cache.invalidate_on(emitter.named::<u32>("gone"), |id| Invalidate::keys([*id]));

    let clone = cache.clone();
    drop(cache);
    assert!(emitter.emit_named("gone", 1_u32).await.is_ok());
    assert_eq!((clone.contains(&1), clone.contains(&2)), (false, true));

    drop(clone);
    assert!(!listener.is_listening());
    assert!(!is_held(&probe));
}

async fn maintenance_lasts_until_the_last_clone_is_dropped<R: Runtime>(rt: R) {
    let probe = Probe::default();
    let cache = TtlCache::<u32, Probe>::new(&rt, 10).unwrap();
    let maintenance = cache.maintain_every(ms(2)).unwrap();

    let clone = cache.clone();
    drop(cache);
    clone.insert_with_ttl(1, Arc::clone(&probe), ms(1));
    eventually(&rt, "the expired value is freed", || !is_held(&probe)).await;

    drop(clone);
    timeout(&rt, ms(60_000), maintenance).await.unwrap().unwrap();
}

async fn an_abandoned_load_keeps_the_cache_until_it_ends<R: Runtime>(rt: R) {
    let probe = Probe::default();
    let cache = TtlCache::<u32, Probe>::builder(10).finish_loads_within(ms(600_000));
    let cache = cache.build(&rt).unwrap();
    cache.insert(1, Arc::clone(&probe));
    let gate = Gate::default();
    let passage = gate.clone();
    let load = async move || {
        passage.passed().await;
        Ok::<_, Infallible>(Probe::default())
    };
    assert!(timeout(&rt, ms(1), cache.get_or_refresh(&2, load)).await.is_err());

    drop(cache);
    rt.sleep(ms(1)).await;
    assert!(is_held(&probe));

    gate.open();
    eventually(&rt, "the load releases the cache", || !is_held(&probe)).await;
}

async fn a_refresh_outlives_the_clone_that_started_it<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(10).default_ttl(ms(100)).refresh_ahead(0.5);
    let cache = cache.build(&rt).unwrap();
    cache.insert(1, 10);
    rt.sleep(ms(60)).await;

    let clock = rt.clone();
    let load = async move || {
        clock.sleep(ms(10)).await;
        Ok::<u32, Infallible>(11)
    };
    let clone = cache.clone();
    assert_eq!(clone.get_or_refresh(&1, load).await.unwrap(), 10);
    drop(clone);

    rt.sleep(ms(20)).await;
    assert_eq!(cache.get(&1), Some(11));
}

async fn a_cached_function_keeps_its_cache<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::new(&rt, 10).unwrap();
    cache.insert(1, 10);
    let double = cached(&cache, |n: &u32| *n, async |n: u32| Ok::<_, Infallible>(2 * n));
    drop(cache);

    assert_eq!((double.call(1).await.unwrap(), double.call(2).await.unwrap()), (10, 4));
}

async fn a_registry_can_watch_a_cache_in_an_arc_without_keeping_it<R: Runtime>(rt: R) {
    let probe = Probe::default();
    let emitter = EventEmitter::new();
    let cache = Arc::new(TtlCache::<u32, Probe>::new(&rt, 10).unwrap());
    cache.insert(1, Arc::clone(&probe));
    cache.invalidate_on(emitter.named::<()>("cleared"), |()| Invalidate::All);
    let _maintenance = cache.maintain_every(ms(60_000)).unwrap();
    let registry = Registry::new();
    let watched = Arc::downgrade(&cache);
    registry.watch("probes", move || watched.upgrade().map(|cache| cache.stats())).unwrap();
    assert!(registry.render().contains("mtaio_cache_entries{name=\"probes\"} 1"));

    drop(cache);
    assert!(!is_held(&probe));
    assert!(!registry.render().contains("mtaio_cache_entries{"));
}

on_every_runtime!(
    seeds = 5;
    clones_share_entries_settings_and_stats,
    clones_share_a_load,
    nothing_inside_has_to_be_clone,
    invalidation_lasts_until_the_last_clone_is_dropped,
    maintenance_lasts_until_the_last_clone_is_dropped,
    an_abandoned_load_keeps_the_cache_until_it_ends,
    a_cached_function_keeps_its_cache,
    a_registry_can_watch_a_cache_in_an_arc_without_keeping_it,
);

in_virtual_time!(seeds = 5; a_refresh_outlives_the_clone_that_started_it);
