//! Invalidation by events, and leases, which never restore an invalidated value.

use std::convert::Infallible;
use std::sync::Arc;

use mtaio::cache::{Invalidate, TtlCache};
use mtaio::event::{Event, EventEmitter, Priority};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use super::loading::{Cache, held_load};

struct Updated(Vec<u32>);

impl Event for Updated {
    const NAME: &'static str = "updated";
}

struct Cleared;

impl Event for Cleared {
    const NAME: &'static str = "cleared";
}

fn cache<R: Runtime>(rt: &R) -> Cache {
    let cache = Arc::new(TtlCache::builder(100).build(rt).expect("valid capacity"));
    cache.insert_many([(1, 10), (2, 20), (3, 30)]);
    cache
}

fn held(cache: &Cache) -> Vec<u32> {
    let mut held: Vec<_> = cache.iter().map(|(key, _)| key).collect();
    held.sort_unstable();
    held
}

async fn typed_and_named_events_invalidate_entries<R: Runtime>(rt: R) {
    let (cache, emitter) = (cache(&rt), EventEmitter::new());
    cache.invalidate_on(&emitter, |event: &Updated| Invalidate::keys(event.0.clone()));
    cache.invalidate_on(&emitter, |_: &Cleared| Invalidate::All);
    let named = emitter.named::<u32>("gone");
    cache.invalidate_on(&named, |key| Invalidate::Keys(vec![*key]));
    cache.invalidate_on(named.filter(|key| *key == 2), |_| Invalidate::Nothing);

    assert_eq!(emitter.emit(Updated(vec![1, 7])).await.ran, 1);
    assert_eq!(held(&cache), [2, 3]);
    assert_eq!(emitter.emit_named("gone", 2_u32).await.ran, 2);
    assert_eq!(held(&cache), [3]);
    assert_eq!(emitter.emit_named("another", 3_u32).await.ran, 0);
    assert_eq!(held(&cache), [3]);
    emitter.emit(Cleared).await;
    assert_eq!((cache.len(), cache.stats().removals), (0, 3));
}

async fn it_listens_until_off_or_the_guard_is_gone<R: Runtime>(rt: R) {
    let (cache, emitter) = (cache(&rt), EventEmitter::new());
    let listener =
        cache.invalidate_on(&emitter, |event: &Updated| Invalidate::keys(event.0.clone()));
    let guard = cache.invalidate_on(&emitter, |_: &Cleared| Invalidate::All).guarded();
    drop(guard);
    emitter.emit(Cleared).await;
    assert_eq!(held(&cache), [1, 2, 3]);
    emitter.emit(Updated(vec![1])).await;
    assert!(listener.off().await);
    emitter.emit(Updated(vec![2])).await;
    assert_eq!(held(&cache), [2, 3]);
}

async fn a_dropped_cache_stops_listening<R: Runtime>(rt: R) {
    let (cache, emitter) = (cache(&rt), EventEmitter::new());
    let listener = cache.invalidate_on(&emitter, |_: &Cleared| Invalidate::All);
    drop(cache);
    assert!(!listener.is_listening());
    assert_eq!(emitter.emit(Cleared).await.ran, 0);
}

async fn other_readers_never_see_an_invalidated_value<R: Runtime>(rt: R) {
    let (cache, emitter) = (cache(&rt), EventEmitter::new());
    let reader = Arc::clone(&cache);
    emitter.on(async move |_: &Cleared| assert_eq!(reader.get(&1), None));
    cache.invalidate_on(&emitter, |_: &Cleared| Invalidate::All);
    assert_eq!(emitter.emit(Cleared).await.failed(), 0);
    // Handlers with a higher priority run before the invalidation.
    let (reader, first) = (Arc::clone(&cache), Priority::new(1_000));
    cache.insert(1, 10);
    emitter.on_with(first, async move |_: &Cleared| assert_eq!(reader.get(&1), Some(10)));
    assert_eq!(emitter.emit(Cleared).await.failed(), 0);
}

async fn a_panic_affects_only_its_own_event<R: Runtime>(rt: R) {
    let (cache, emitter) = (cache(&rt), EventEmitter::new());
    cache.invalidate_on(&emitter, |event: &Updated| Invalidate::keys([event.0[0]]));
    assert_eq!(emitter.emit(Updated(Vec::new())).await.failed(), 1);
    assert_eq!(emitter.emit(Updated(vec![3])).await.failed(), 0);
    assert_eq!(held(&cache), [1, 2]);
}

async fn a_load_that_overlaps_an_invalidation_is_not_cached<R: Runtime>(rt: R) {
    for clear in [false, true] {
        let (cache, emitter) = (cache(&rt), EventEmitter::new());
        cache.invalidate_on(&emitter, |event: &Updated| Invalidate::keys(event.0.clone()));
        cache.invalidate_on(&emitter, |_: &Cleared| Invalidate::All);
        let (gate, loads) = held_load(&rt, &cache, || Ok::<_, Infallible>(70)).await;
        if clear {
            emitter.emit(Cleared).await;
        } else {
            emitter.emit(Updated(vec![7])).await;
        }
        gate.open();
        assert_eq!(
            loads.await.expect("the task should finish").expect("the load should succeed"),
            70
        );
        assert_eq!(cache.get(&7), None);
    }
}

async fn a_lease_is_void_after_any_change<R: Runtime>(rt: R) {
    let changes: [fn(&Cache); 8] = [
        |cache| cache.insert(1, 11),
        |cache| assert_eq!(cache.remove(&1), Some(10)),
        |cache| assert!(cache.invalidate(&1)),
        |cache| cache.clear(),
        |cache| cache.retain(|_, _| true),
        |cache| assert_eq!(cache.update(&1, |value| *value), Some(10)),
        |cache| assert!(cache.lease(&1).fill(12)),
        |cache| {
            cache.invalidate(&2);
            assert_eq!(cache.get_or_insert_with(2, || 21), 21);
            cache.insert(1, 13);
        },
    ];
    for change in changes {
        let cache = cache(&rt);
        let (lease, other) = (cache.lease(&1), cache.lease(&3));
        assert!(lease.is_valid() && *lease.key() == 1);
        change(&cache);
        let before = cache.get(&1);
        assert!(!lease.is_valid());
        assert!(!lease.fill(99));
        assert_eq!(cache.get(&1), before);
        // A lease from after the change can fill.
        assert!(cache.lease(&1).fill(100));
        assert_eq!(cache.get(&1), Some(100));
        drop(other);
    }
    let cache = cache(&rt);
    let lease = cache.lease(&1);
    cache.remove(&2);
    assert!(lease.fill_with_ttl(14, ms(5)));
    assert_eq!(cache.get(&1), Some(14));
    rt.sleep(ms(6)).await;
    assert_eq!(cache.get(&1), None);
}

async fn a_lease_does_not_block_loads<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let (first, second) = (cache.lease(&7), cache.lease(&7));
    let load = || async { Ok::<_, Infallible>(70) };
    assert_eq!(cache.get_or_load(&7, load).await.expect("the load should succeed"), 70);
    // Leases from before the load can't replace its value.
    assert!(!first.fill(71) && !second.fill(72));
    assert_eq!(cache.get(&7), Some(70));
    drop(cache.lease(&7));
    cache.invalidate(&7);

    // A load does not overwrite a value that was filled meanwhile.
    let (gate, loads) = held_load(&rt, &cache, || Ok::<_, Infallible>(73)).await;
    assert!(cache.lease(&7).fill(74));
    gate.open();
    assert_eq!(loads.await.expect("the task should finish").expect("the load should succeed"), 73);
    assert_eq!(cache.get(&7), Some(74));
}

on_every_runtime!(
    seeds = 10;
    typed_and_named_events_invalidate_entries,
    it_listens_until_off_or_the_guard_is_gone,
    a_dropped_cache_stops_listening,
    other_readers_never_see_an_invalidated_value,
    a_panic_affects_only_its_own_event,
    a_load_that_overlaps_an_invalidation_is_not_cached,
    a_lease_does_not_block_loads,
);

in_virtual_time!(seeds = 10; a_lease_is_void_after_any_change);
