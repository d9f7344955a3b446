//! The near cache and the shared one together, on every runtime.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::cache::{
    DistributedCache, Eviction, Invalidations, LayeredCache, LayeredError, LayeredSettings, Link,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};

use crate::cache::shared::{Node, over, three};

on_every_runtime!(
    seeds = 10;
    concurrent_callers_share_one_load,
    an_expired_value_is_returned_on_error,
    a_lost_connection_makes_all_near_values_doubtful,
    invalidations_are_applied,
    concurrent_writes_of_one_key,
    a_fill_is_as_old_as_its_load,
    a_removed_key_is_kept_again_after_a_load,
    a_new_capacity_keeps_the_values_that_fit,
);

mtaio_test::in_virtual_time!(
    seeds = 10;
    absence_is_remembered,
    reads_and_writes_go_through,
);

fn remote<R: Runtime>(rt: &R, nodes: &[Node]) -> DistributedCache<u32, u64> {
    over(nodes, 1).build(rt).expect("valid settings")
}

fn calls(nodes: &[Node]) -> u64 {
    nodes.iter().map(|node| node.stats().calls).sum()
}

async fn reads_and_writes_go_through<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = remote(&rt, &nodes);
    let cache = LayeredCache::builder(&remote).local_ttl(ms(40)).build().expect("valid settings");
    cache.insert(&1, &10).await.expect("`insert` should succeed");
    assert_eq!(remote.get(&1).await.ok(), Some(Some(10)), "the write should reach the nodes");
    remote.insert(&2, &20).await.expect("`insert` should succeed");
    assert_eq!(cache.get(&2).await.ok(), Some(Some(20)));

    let before = calls(&nodes);
    for _ in 0..10 {
        assert_eq!(cache.get_many(&[2, 1]).await.ok(), Some(vec![Some(20), Some(10)]));
    }
    assert_eq!(calls(&nodes), before, "no node should be called");
    // Without invalidations, changes by others are seen when the near value expires.
    remote.insert(&2, &21).await.expect("`insert` should succeed");
    rt.sleep(ms(50)).await;
    assert_eq!(cache.get(&2).await.ok(), Some(Some(21)));

    // A shorter time to live in the nodes applies to the near value too.
    remote.insert_with_ttl(&3, &30, ms(10)).await.expect("`insert_with_ttl` should succeed");
    assert_eq!(cache.get(&3).await.ok(), Some(Some(30)));
    rt.sleep(ms(20)).await;
    assert_eq!(cache.get(&3).await.ok(), Some(None));

    cache.remove(&1).await.expect("`remove` should succeed");
    assert_eq!((cache.get(&1).await.ok(), remote.get(&1).await.ok()), (Some(None), Some(None)));
    cache.insert(&1, &11).await.expect("`insert` should succeed");
    cache.clear().await.expect("`clear` should succeed");
    assert_eq!(cache.get_many(&[1, 2]).await.ok(), Some(vec![None, None]));
    let stats = cache.stats();
    assert!(stats.local.hits >= 20 && stats.remote.writes >= 5, "{stats:?}");
}

async fn a_new_capacity_keeps_the_values_that_fit<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let settings = LayeredSettings {
        local_capacity: 4,
        local_ttl: Some(ms(60_000)),
        ..LayeredSettings::default()
    };
    let cache = settings.builder(&remote(&rt, &nodes)).build().expect("valid settings");
    let entries = || cache.stats().local.len;
    for key in 0..9 {
        cache.insert(&key, &7).await.expect("`insert` should succeed");
    }
    assert_eq!(entries(), 4);
    let apply = |local_capacity| cache.apply(&LayeredSettings { local_capacity, ..settings });
    apply(8).expect("valid settings");
    for key in 0..9 {
        cache.insert(&key, &7).await.expect("`insert` should succeed");
    }
    assert_eq!(entries(), 8);
    apply(2).expect("valid settings");
    assert_eq!(entries(), 2);
    let other = LayeredSettings { local_ttl: Some(ms(7)), local_capacity: 9, ..settings };
    assert_eq!(cache.apply(&other).map_err(|error| error.field()), Err("local_ttl"));
    assert_eq!(entries(), 2);
    // Zero turns it off, as it is.
    let off = LayeredSettings { stale_on_error: Some(ms(0)), ..settings };
    cache.apply(&off).expect("valid settings");
}

#[test]
fn the_near_cache_evicts_by_the_chosen_policy() {
    for (eviction, evicted) in [(Eviction::Fifo, 1), (Eviction::Lru, 2), (Eviction::Lfu, 3)] {
        Sim::run(0, |rt| async move {
            let remote = remote(&rt, &three(&rt, ms(0)));
            let cache = LayeredCache::builder(&remote)
                .local_ttl(Duration::from_mins(1))
                .local_capacity(3)
                .local_eviction(eviction);
            let cache = cache.build().unwrap();
            for key in [1, 2, 3] {
                cache.insert(&key, &7).await.unwrap();
            }
            // 1 is the oldest, 2 the least recently used, and 3 the least frequently used.
            for key in [2, 2, 3, 1, 1] {
                cache.get(&key).await.unwrap();
            }
            cache.insert(&4, &7).await.unwrap();

            // Without invalidations, this leaves the near cache as it is.
            remote.clear().await.unwrap();
            let keys = [1, 2, 3, 4];
            let kept = keys.map(|key| (key != evicted).then_some(7));
            assert_eq!(cache.get_many(&keys).await.unwrap(), kept, "{eviction:?}");
        });
    }
}

async fn concurrent_callers_share_one_load<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let remote = remote(&rt, &nodes);
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let loads = Arc::new(AtomicU32::new(0));
    let callers: Vec<_> = (0..20)
        .map(|number| {
            let (clock, cache, loads) = (rt.clone(), cache.clone(), Arc::clone(&loads));
            rt.spawn(async move {
                if number % 4 == 3 {
                    // A plain `get` may find nothing.
                    let read = cache.get(&1).await.expect("`get` should succeed");
                    assert!(read.is_none_or(|value| value == 7));
                    return;
                }
                let load = || async {
                    loads.fetch_add(1, Ordering::SeqCst);
                    clock.sleep(ms(3)).await;
                    Ok::<_, ()>(Some(7))
                };
                assert_eq!(cache.get_or_load(&1, load).await.ok(), Some(Some(7)));
            })
        })
        .collect();
    for caller in callers {
        caller.await.expect("the task should finish");
    }
    assert_eq!(loads.load(Ordering::SeqCst), 1);
    // The value is in both layers.
    assert_eq!(remote.get(&1).await.ok(), Some(Some(7)));
    let before = calls(&nodes);
    assert_eq!(cache.get(&1).await.ok(), Some(Some(7)));
    assert_eq!(calls(&nodes), before);

    // All waiting callers get the error, and it is not cached.
    let failed = cache.get_or_load(&2, || async { Err::<Option<u64>, _>("down") }).await;
    assert_matches!(&failed, Err(error) if error.failure() == Some(&"down"));
    let loaded = cache.get_or_load(&2, || async { Ok::<_, &str>(Some(8)) }).await;
    assert_eq!(loaded.ok(), Some(Some(8)));
}

async fn absence_is_remembered<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = remote(&rt, &nodes);
    let builder =
        || LayeredCache::builder(&remote).local_ttl(Duration::from_mins(1)).absent_ttl(ms(40));
    let cache = builder().build().expect("valid settings");
    let other = builder().build().expect("valid settings");
    let none = || async { Ok::<Option<u64>, ()>(None) };
    let not_again = || async { panic!("the absence should be cached") };
    assert_eq!(cache.get_or_load(&1, none).await.ok(), Some(None));
    assert_eq!(cache.get_or_load::<_, _, (), _>(&1, not_again).await.ok(), Some(None));
    assert_eq!(
        other.get_or_load::<_, _, (), _>(&1, not_again).await.ok(),
        Some(None),
        "the nodes should cache the absence too"
    );
    rt.sleep(ms(50)).await;
    let some = || async { Ok::<_, ()>(Some(7)) };
    assert_eq!(cache.get_or_load(&1, some).await.ok(), Some(Some(7)));

    // Without negative caching, each call loads again.
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .absent_ttl(None)
        .build()
        .expect("valid settings");
    assert_eq!(cache.get_or_load(&2, none).await.ok(), Some(None));
    assert_eq!(cache.get_or_load(&2, some).await.ok(), Some(Some(7)));
}

async fn an_expired_value_is_returned_on_error<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = remote(&rt, &nodes);
    let cache = LayeredCache::builder(&remote)
        .local_ttl(ms(20))
        .stale_on_error(Duration::from_mins(1))
        .build();
    let cache = cache.expect("valid settings");
    let strict = LayeredCache::builder(&remote).local_ttl(ms(20)).build().expect("valid settings");
    cache.insert(&1, &10).await.expect("`insert` should succeed");
    assert_eq!(strict.get(&1).await.ok(), Some(Some(10)));
    assert_eq!(cache.get(&2).await.ok(), Some(None));
    rt.sleep(ms(30)).await;
    nodes.iter().for_each(|node| node.set_link(Link::Down));

    assert_eq!(cache.get(&1).await.ok(), Some(Some(10)), "the stale value should be served");
    assert_matches!(strict.get(&1).await, Err(LayeredError::Remote(_)));
    assert!(cache.get(&2).await.is_err(), "an uncached key should fail");
    cache
        .get_or_load(&2, || async { Err::<Option<u64>, _>(()) })
        .await
        .expect_err("the call should fail");
    let failed = cache.get_or_load(&1, || async { Err::<Option<u64>, _>(()) }).await;
    assert_eq!(failed.ok(), Some(Some(10)));
    // If no node is reachable, the value is loaded and not cached.
    let loaded = cache.get_or_load(&1, || async { Ok::<_, ()>(Some(11)) }).await;
    assert_eq!(loaded.ok(), Some(Some(11)));
    assert_eq!(cache.get(&1).await.ok(), Some(Some(10)));
    assert_eq!(cache.stats().unkept, 1);
    cache.insert(&1, &12).await.expect_err("should fail during the outage");
    // A removed value does not return.
    cache.remove(&1).await.expect_err("should fail during the outage");
    assert!(cache.get(&1).await.is_err());
}

async fn a_lost_connection_makes_all_near_values_doubtful<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = remote(&rt, &nodes);
    let (invalidator, told) = Invalidations::channel(10).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .invalidations(told)
        .stale_on_error(Duration::from_mins(1))
        .build();
    let cache = cache.expect("valid settings");
    cache.insert(&1, &10).await.expect("`insert` should succeed");
    remote.insert(&1, &11).await.expect("`insert` should succeed");
    assert_eq!(cache.get(&1).await.ok(), Some(Some(10)), "no invalidation should have arrived");
    invalidator.lost();
    assert_eq!(cache.get(&1).await.ok(), Some(Some(11)));
    invalidator.lost();
    nodes.iter().for_each(|node| node.set_link(Link::Down));
    assert_eq!(cache.get(&1).await.ok(), Some(Some(11)), "the stale value should be served");
    assert_eq!(cache.stats().losses, 2);
    nodes.iter().for_each(|node| node.set_link(Link::Up));
    remote.insert(&1, &12).await.expect("`insert` should succeed");
    assert_eq!(cache.get(&1).await.ok(), Some(Some(12)), "the near cache should still be bypassed");
    remote.insert(&1, &13).await.expect("`insert` should succeed");
    drop(invalidator);
    assert_eq!(cache.get(&1).await.ok(), Some(Some(13)), "the near cache should still be bypassed");
}

async fn invalidations_are_applied<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = remote(&rt, &nodes);
    let (invalidator, told) = Invalidations::channel(4).expect("valid settings");
    let cache = LayeredCache::builder(&remote).invalidations(told).build().expect("valid settings");
    let set = async |value: u64| {
        for key in 0..8 {
            remote.insert(&key, &value).await.expect("`insert` should succeed");
        }
    };
    let seen = async || {
        let all = (0..8).collect::<Vec<_>>();
        let all = cache.get_many(&all).await.expect("`get_many` should succeed");
        all.into_iter().map(|value| value.expect("expected a value")).collect::<Vec<_>>()
    };
    set(1).await;
    assert_eq!(seen().await, [1; 8]);
    set(2).await;
    for foreign in ["other:v1:3", "mtaio:v2:4", "mtaio", ""] {
        invalidator.key(foreign.as_bytes());
    }
    assert_eq!(seen().await, [1; 8], "other namespaces should invalidate nothing");
    invalidator.key(*b"mtaio:v1:3");
    assert_eq!(seen().await, [1, 1, 1, 2, 1, 1, 1, 1]);
    invalidator.key(*b"mtaio:v1:no number");
    assert_eq!(seen().await, [2; 8], "an undecodable key should invalidate everything");
    set(3).await;
    (0..5).for_each(|key| invalidator.key(format!("mtaio:v1:{key}").into_bytes()));
    assert_eq!(seen().await, [3; 8], "an overflow should invalidate everything");
    set(4).await;
    cache.invalidate_local(&1);
    assert_eq!(seen().await, [3, 4, 3, 3, 3, 3, 3, 3]);
    cache.clear_local();
    assert_eq!(seen().await, [4; 8]);

    // If only keys that were read get invalidations, written values are not kept in the near cache.
    let (_invalidator, told) = Invalidations::channel(4).expect("valid settings");
    let cache = LayeredCache::builder(&remote).invalidations_of_reads(told).build();
    let cache = cache.expect("valid settings");
    cache.insert(&1, &5).await.expect("`insert` should succeed");
    remote.insert(&1, &6).await.expect("`insert` should succeed");
    assert_eq!(cache.get(&1).await.ok(), Some(Some(6)));
}

async fn concurrent_writes_of_one_key<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let remote = remote(&rt, &nodes);
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    for _ in 0..5 {
        let writers: Vec<_> = (0..4)
            .map(|number| {
                let cache = cache.clone();
                rt.spawn(async move {
                    cache.insert(&1, &number).await.expect("`insert` should succeed");
                })
            })
            .collect();
        for writer in writers {
            writer.await.expect("the task should finish");
        }
        assert_eq!(cache.get(&1).await.ok(), remote.get(&1).await.ok());
    }
    cache.insert(&1, &100).await.expect("`insert` should succeed");
    let before = calls(&nodes);
    assert_eq!(cache.get(&1).await.ok(), Some(Some(100)), "an uncontended write should be cached");
    assert_eq!(calls(&nodes), before);
}

/// The tombstones of all nodes make room for the new value.
async fn a_removed_key_is_kept_again_after_a_load<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let shared = over(&nodes, 3).build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&shared)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    cache.insert(&1, &7).await.expect("`insert` should succeed");
    cache.remove(&1).await.expect("`remove` should succeed");
    shared.settled().await;
    let loaded = cache.get_or_load(&1, || async { Ok::<_, ()>(Some(8)) }).await;
    assert_eq!((loaded.ok(), cache.stats().unkept), (Some(Some(8)), 0));
    assert_eq!(shared.get(&1).await.ok(), Some(Some(8)));
    shared.settled().await;
}

/// One of three nodes misses a removal, and stores the value of a load that began before it.
async fn a_fill_is_as_old_as_its_load<R: Runtime>(rt: R) {
    for away in 0..3 {
        let nodes = three(&rt, ms(0));
        let shared = || over(&nodes, 3).build(&rt).expect("valid settings");
        let (other, own) = (shared(), shared());
        let cache = LayeredCache::builder(&own)
            .local_ttl(Duration::from_mins(1))
            .build()
            .expect("valid settings");
        let load = || async {
            nodes[away].set_link(Link::Down);
            other.remove(&1).await.expect("two nodes should be a quorum");
            nodes[away].set_link(Link::Up);
            Ok::<_, ()>(Some(1))
        };
        assert_eq!(cache.get_or_load(&1, load).await.ok(), Some(Some(1)));
        own.settled().await;
        for silent in &nodes {
            silent.set_link(Link::Down);
            assert_eq!(
                other.get(&1).await.ok(),
                Some(None),
                "a removal during the load should win"
            );
            other.settled().await;
            silent.set_link(Link::Up);
        }
        assert_eq!(cache.get(&1).await.ok(), Some(None), "the loaded value should not be cached");
        own.settled().await;
    }
}
