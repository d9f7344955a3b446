//! Tags: entries that are removed together, even while some are loading.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use allocation_counter::measure;
use mtaio::cache::{Eviction, RemovalCause, TtlCache};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, on_every_runtime};

use crate::cache::in_process::below;
use crate::cache::in_process::loading::{Cache, held_load};

/// Values have their last digit as a tag, and odd ones another one.
fn tags(value: u32) -> Vec<String> {
    let digit = format!("digit:{}", value % 10);
    if value.is_multiple_of(2) { vec![digit] } else { vec![digit, "odd".into()] }
}

fn cache<R: Runtime>(rt: &R) -> Cache {
    let cache = TtlCache::<u32, u32>::builder(1_000).shards(4);
    let cache = cache.tags_of(|_, value| tags(*value)).build(rt);
    Arc::new(cache.expect("valid settings"))
}

fn held(cache: &Cache) -> Vec<u32> {
    let mut held: Vec<_> = cache.iter().map(|(key, _)| key).collect();
    held.sort_unstable();
    held
}

async fn invalidating_a_tag_removes_its_entries<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    cache.insert_many((0..20).map(|key| (key, key)));
    cache.invalidate_tag("digit:3");
    cache.invalidate_tag("digit");
    assert_eq!((cache.len(), cache.stats().removals, cache.get(&13)), (18, 2, None));
    cache.invalidate_tag("odd");
    assert_eq!(held(&cache), [0, 2, 4, 6, 8, 10, 12, 14, 16, 18]);
    // A new value has its own tags, even if it was changed in place.
    cache.insert(2, 5);
    cache.update(&4, |value| *value = 7);
    assert_eq!(cache.get_or_insert_with(5, || 9), 9);
    cache.invalidate_tag("digit:2");
    cache.invalidate_tag("digit:4");
    assert_eq!(held(&cache), [0, 2, 4, 5, 6, 8, 10, 16, 18]);
    cache.invalidate_tag("odd");
    assert_eq!(held(&cache), [0, 6, 8, 10, 16, 18]);
    cache.clear();
    cache.invalidate_tag("digit:6");
    assert_eq!(cache.stats().removals, 20 + 1);
}

async fn a_running_load_does_not_restore_invalidated_entries<R: Runtime>(rt: R) {
    for (tag, is_kept) in [("odd", false), ("digit:7", false), ("digit:8", true)] {
        let cache = cache(&rt);
        let leases = [cache.lease(&1), cache.lease(&2)];
        let (gate, loads) = held_load(&rt, &cache, || Ok::<_, String>(77)).await;
        cache.invalidate_tag(tag);
        gate.open();
        assert_eq!(
            loads.await.expect("the task should finish").expect("the load should succeed"),
            77
        );
        assert_eq!(cache.get(&7).is_some(), is_kept, "{tag}");
        let [one, two] = leases;
        assert_eq!((one.fill(17), two.fill(12)), (is_kept, true));
        // A load that began later is cached.
        let loaded = cache.get_or_load(&9, async || Ok::<_, String>(77)).await;
        assert_eq!((loaded.expect("the load should succeed"), cache.get(&9)), (77, Some(77)));
    }
    // After many invalidated tags, the cache no longer tracks which ones they were.
    let cache = cache(&rt);
    let (gate, loads) = held_load(&rt, &cache, || Ok::<_, String>(77)).await;
    (0..2_000).for_each(|tag| cache.invalidate_tag(&format!("other:{tag}")));
    gate.open();
    assert_eq!(
        (
            loads.await.expect("the task should finish").expect("the load should succeed"),
            cache.get(&7)
        ),
        (77, None)
    );
}

/// Callers that arrive after an invalidation don't get the value of a load that began before it.
async fn later_callers_load_again<R: Runtime>(rt: R) {
    let cache = cache(&rt);
    let (gate, loads) = held_load(&rt, &cache, || Ok::<_, String>(71)).await;
    cache.invalidate_tag("odd");
    let later = [false, true].map(|is_many| {
        let cache = Arc::clone(&cache);
        rt.spawn(async move {
            if is_many {
                let load =
                    async |keys: Vec<u32>| Ok::<_, String>(keys.into_iter().map(|key| (key, 73)));
                return cache.get_or_load_many(&[7], load).await.map(|found| found[0]);
            }
            cache.get_or_load(&7, async || Ok::<_, String>(73)).await.map(Some)
        })
    });
    rt.sleep(ms(5)).await;
    gate.open();
    assert_eq!(loads.await.expect("the task should finish").expect("the load should succeed"), 71);
    for later in later {
        assert_eq!(
            later.await.expect("the task should finish").expect("the load should succeed"),
            Some(73)
        );
    }
    assert_eq!(cache.get(&7), Some(73));
}

/// Invalidating other tags doesn't stop callers from sharing a load.
#[test]
fn callers_share_a_load_whatever_else_changes() {
    Sim::run(0, |rt| async move {
        let cache = cache(&rt);
        let callers: Vec<_> = (0..100)
            .map(|number| {
                let (cache, slow) = (Arc::clone(&cache), rt.clone());
                rt.spawn(async move {
                    slow.sleep(ms(10 * number)).await;
                    cache.invalidate_tag(&format!("other:{number}"));
                    let load = async || {
                        slow.sleep(ms(2_000)).await;
                        Ok::<_, String>(77)
                    };
                    cache.get_or_load(&7, load).await
                })
            })
            .collect();
        for caller in callers {
            assert_eq!(caller.await.unwrap().ok(), Some(77));
        }
        assert_eq!((cache.stats().loads, cache.get(&7)), (1, Some(77)));
    });
}

on_every_runtime!(
    seeds = 5;
    invalidating_a_tag_removes_its_entries,
    a_running_load_does_not_restore_invalidated_entries,
    later_callers_load_again,
);

/// However many entries have a tag, invalidating it drops only a few right away, but all of them
/// appear removed.
#[test]
fn many_entries_are_invalidated_immediately_and_dropped_later() {
    const MANY: u32 = 20_000;
    Sim::run(0, |rt| async move {
        let alive = Arc::new(());
        let cache = TtlCache::<u32, (u32, Arc<()>)>::builder(1 << 20)
            .weigher(|_, _| 2)
            .tags_of(|key, _| [if key % 2 == 0 { "even" } else { "odd" }, "all"])
            .build(&rt)
            .unwrap();
        let insert = |key| cache.insert(key, (key, Arc::clone(&alive)));
        (0..MANY).for_each(insert);
        cache.invalidate_tag("odd");
        let dropped = MANY as usize + 1 - Arc::strong_count(&alive);
        assert!(dropped <= 1_000, "{dropped} entries were dropped immediately");

        let half = MANY as usize / 2;
        let stats = cache.stats();
        assert_eq!((cache.len(), cache.weight()), (half, MANY.into()));
        assert_eq!((stats.len, stats.weight, stats.removals), (half, MANY.into(), half as u64));
        assert_eq!(stats.insertions, u64::from(MANY));
        assert!(cache.iter().all(|(key, _)| key % 2 == 0) && cache.iter().count() == half);
        assert!(!cache.contains(&1) && cache.get(&1).is_none() && cache.remove(&1).is_none());
        assert!(!cache.touch(&3) && cache.update(&3, |_| ()).is_none());

        // New values for the same keys stay, even while the old ones are being dropped.
        (0..100).for_each(|key| insert(2 * key + 1));
        assert_eq!(cache.len(), half + 100);
        cache.invalidate_tag("even");
        cache.retain(|key, _| *key > 9);
        assert_eq!(cache.len(), 95);
        cache.run_maintenance();
        assert_eq!((cache.len(), Arc::strong_count(&alive)), (95, 96));
        cache.invalidate_tag("all");
        assert!(cache.is_empty());
        assert_eq!(cache.stats().removals + cache.stats().evictions, u64::from(MANY) + 100);
    });
}

/// Invalidated entries don't cause others to be evicted.
#[test]
fn removed_entries_free_their_capacity() {
    Sim::run(0, |rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10_000).shards(1);
        let cache = cache.tags_of(|_, value| [format!("{}", value % 2)]).build(&rt);
        let cache = cache.unwrap();
        cache.insert_many((0..10_000).map(|key| (key, key)));
        cache.invalidate_tag("1");
        cache.insert_many((10_000..15_000).map(|key| (key, 0)));
        assert_eq!((cache.len(), cache.stats().evictions), (10_000, 0));
    });
}

/// Random changes to a cache with many entries per tag, compared with a map.
#[test]
#[ignore = "slow"]
fn tags_agree_with_a_model() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(3)), |rt| async move {
        let cache = TtlCache::<usize, usize>::builder(1 << 16).shards(2);
        let cache = cache.tags_of(|_, value| [format!("{}", value % 3), format!("{}", value % 7)]);
        let cache = cache.build(&rt).unwrap();
        let mut model = BTreeMap::new();
        for value in 0..600 {
            let key = below(&rt, 3_000);
            match below(&rt, 20) {
                0..8 => {
                    for key in key..key + 100 {
                        cache.insert(key, value);
                        model.insert(key, value);
                    }
                }
                8 | 9 => assert_eq!(cache.remove(&key), model.remove(&key)),
                10 => {
                    let changed = cache.update(&key, |old| *old += 1).is_some();
                    assert_eq!(changed, model.get_mut(&key).map(|old| *old += 1).is_some());
                }
                11..14 => {
                    let tag = below(&rt, 7);
                    cache.invalidate_tag(&tag.to_string());
                    model.retain(|_, value| *value % 3 != tag && *value % 7 != tag);
                }
                14 => cache.run_maintenance(),
                _ => assert_eq!(cache.get(&key), model.get(&key).copied()),
            }
            let stats = cache.stats();
            assert_eq!(
                (cache.len(), stats.len, stats.weight),
                (model.len(), model.len(), model.len() as u64)
            );
        }
        assert!(cache.iter().collect::<BTreeMap<_, _>>() == model);
        cache.clear();
        assert!(cache.is_empty());
    });
}

/// Removing a tag touches no other entry: it hashes and compares no keys, and computes no tags.
#[test]
fn a_tag_is_found_without_a_search() {
    thread_local!(static CALLS: Cell<usize> = const { Cell::new(0) });

    #[derive(Clone, Copy)]
    struct Counted(u32);

    impl PartialEq for Counted {
        fn eq(&self, other: &Self) -> bool {
            CALLS.update(|calls| calls + 1);
            self.0 == other.0
        }
    }

    impl Eq for Counted {}

    impl Hash for Counted {
        fn hash<H: Hasher>(&self, state: &mut H) {
            CALLS.update(|calls| calls + 1);
            self.0.hash(state);
        }
    }

    let cache = Sim::run(0, |rt| async move {
        let cache = TtlCache::<Counted, u32>::builder(20_000).tags_of(|key, _| {
            CALLS.update(|calls| calls + 1);
            [if key.0 < 3 { "few" } else { "many" }]
        });
        cache.build(&rt).unwrap()
    });
    cache.insert_many((0..10_000).map(|key| (Counted(key), 0)));
    CALLS.set(0);
    cache.invalidate_tag("few");
    assert_eq!((cache.stats().removals, cache.len(), CALLS.get()), (3, 9_997, 0));
}

#[test]
fn tags_take_no_memory_without_entries() {
    for eviction in [Eviction::S3Fifo, Eviction::Lru] {
        let (cache, removed) = Sim::run(0, |rt| async move {
            let removed = Arc::new(Mutex::new(0));
            let count = Arc::clone(&removed);
            let cache = TtlCache::<u32, u32>::builder(4_000)
                .eviction(eviction)
                .tags_of(|key, value| [format!("own:{key}"), format!("group:{}", value % 100)])
                .on_removed(move |_, _, cause| {
                    let mut count = count.lock().unwrap_or_else(PoisonError::into_inner);
                    *count += u32::from(cause == RemovalCause::Removed);
                })
                .build(&rt);
            rt.yield_now().await;
            (cache.unwrap(), removed)
        });
        let peak = measure(|| cache.insert_many((0..10_000).map(|key| (key, key)))).bytes_current;
        let held = cache.len() as u32;
        let left = measure(|| {
            (1..100).for_each(|group| cache.invalidate_tag(&format!("group:{group}")));
        });
        let left = peak + left.bytes_current;
        assert!(peak > 400_000 && left < 60_000, "{eviction:?}: {left} of {peak} bytes");
        let removed = *removed.lock().unwrap_or_else(PoisonError::into_inner);
        assert_eq!(removed + cache.len() as u32, held);
        assert!(cache.iter().all(|(key, _)| key % 100 == 0));
    }
}
