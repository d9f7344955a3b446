//! The guide's promises on a `MemoryNode`.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::{Explore, Sim};
use mtaio_test::caches::promises::{Client, check};
use mtaio_test::caches::slow_loads;

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

#[test]
fn a_memory_node_keeps_the_promises() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let client = |node| Client::new(node, |node: &MemoryNode| node.invalidations(1_000).ok());
        check(&rt, [node.client(), node].map(client), true).await;
    });
}

#[test]
fn a_cache_that_outlives_its_simulation_leaks_no_task() {
    let cache = Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let invalidations = node.invalidations(100).unwrap();
        let shared = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("cache-1", node)
            .build(&rt);
        let cache = LayeredCache::builder(&shared.unwrap())
            .invalidations(invalidations)
            .stale_on_error(Duration::from_mins(1));
        let cache = cache.build().unwrap();
        cache.insert(&0, &7).await.unwrap();
        cache
    });
    assert_eq!(cache.remote().stats().writes, 1);
}

#[test]
fn a_slow_load_is_cached_unless_its_key_changes() {
    for is_reported in [true, false] {
        Sim::run(0, |rt| async move {
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            let connect = || {
                let client = node.client();
                let invalidations = is_reported.then(|| client.invalidations(1_000).unwrap());
                (client, invalidations)
            };
            slow_loads::check(&rt, connect).await;
        });
    }
}

/// Two instances that serve stale values, and give all values the same tag.
fn instances(rt: &Sim, node: &MemoryNode) -> [LayeredCache<u32, u32>; 2] {
    [node.client(), node.client()].map(|node| {
        let invalidations = node.invalidations(10).expect("valid settings");
        let shared = DistributedCache::builder()
            .namespace("mtaio")
            .node("cache-1", node)
            .default_ttl(MINUTE);
        let shared = shared.tags_of(|_, _| ["all"]).build(rt).expect("valid settings");
        let cache = LayeredCache::builder(&shared).invalidations(invalidations);
        cache.stale_on_error(10 * MINUTE).build().expect("valid settings")
    })
}

#[test]
fn a_reported_removal_wins_even_if_the_node_evicts_its_tombstone() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let [a, b] = instances(&rt, &node);
        let load = async || {
            b.remove(&0).await?;
            node.remove(b"mtaio:v1:0").await.map(|was_there| assert!(was_there))?;
            anyhow::Ok(Some(7))
        };
        a.get_or_load(&0, load).await.unwrap();
        assert_eq!(b.get(&0).await.ok(), Some(None));
    });
}

#[test]
fn a_slow_load_is_cached_although_its_invalidations_overflow() {
    Sim::run(0, |rt| async move {
        let [a, b] = instances(&rt, &MemoryNode::new(&rt, 1 << 20).unwrap());
        let load = async |_| {
            b.remove(&1).await?;
            for key in 2..100 {
                b.insert(&key, &0).await?;
                rt.sleep(MINUTE / 60).await;
            }
            anyhow::Ok([(0, 7), (1, 7)])
        };
        a.get_or_load_many(&[0, 1], &load).await.unwrap();
        assert_eq!(b.get_many(&[0, 1]).await.unwrap(), [Some(7), None]);
    });
}

#[test]
fn a_long_lived_value_leaves_the_stale_values_of_its_tag_alone() {
    for delay in [MINUTE / 2, 2 * MINUTE] {
        for is_invalidated in [false, true] {
            Sim::run(0, |rt| async move {
                let [a, b] = instances(&rt, &MemoryNode::new(&rt, 1 << 20).unwrap());
                a.insert(&0, &7).await.unwrap();
                rt.sleep(delay).await;

                if is_invalidated {
                    b.invalidate_tag("all").await.unwrap();
                }
                b.insert_with_ttl(&1, &8, DAY).await.unwrap();
                rt.sleep(MINUTE).await;
                let fallback = a.get_or_load(&0, async || Err(())).await.ok().flatten();
                assert_eq!(fallback, (!is_invalidated).then_some(7));

                rt.sleep(DAY / 2).await;
                assert_eq!(a.get(&1).await.ok(), Some(Some(8)));
            });
        }
    }
}
