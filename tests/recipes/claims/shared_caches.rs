//! Deploys, outages and restarts, according to "Shared caches".

use std::io;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio_sim::Sim;

use crate::support::SECOND;

#[test]
fn a_new_schema_misses_the_removals_of_the_old_one_until_it_is_cleared() {
    Sim::run(0, async |rt| {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let release = |schema| {
            let builder = DistributedCache::<u32, u32>::builder()
                .namespace("mtaio")
                .node("one", node.clone());
            builder.schema(schema).build(&rt).unwrap()
        };
        let old = release(1);
        let new = release(2);

        new.insert(&7, &42).await.unwrap();
        old.remove(&7).await.unwrap();
        assert_eq!(new.get(&7).await.unwrap(), Some(42));

        rt.sleep(SECOND).await;
        new.clear().await.unwrap();
        assert_eq!(new.get(&7).await.unwrap(), None);
    });
}

#[test]
fn without_invalidations_the_near_cache_serves_its_values_in_an_outage() {
    Sim::run(0, async |rt| {
        let node = faulty_node(&rt);
        let shared = DistributedCache::builder()
            .namespace("mtaio")
            .node("one", node.clone())
            .build(&rt)
            .unwrap();
        let cache = LayeredCache::<u32, u32>::builder(&shared).local_ttl(Duration::from_mins(1));
        let cache = cache.keep_near_while_unreachable(SECOND).build().unwrap();
        let read = async |key, row| {
            cache.get_or_load(&key, async || io::Result::Ok(Some(row))).await.unwrap()
        };
        assert_eq!(read(7, 1).await, Some(1));

        // These misses show the cache that its node is down.
        node.set_link(Link::Down);
        for key in 100..150 {
            read(key, 0).await;
            rt.sleep(SECOND).await;
        }
        assert_eq!(read(7, 2).await, Some(1));

        rt.sleep(10 * SECOND).await;
        assert_eq!(read(7, 2).await, Some(2));
    });
}

#[test]
fn three_replicas_need_a_gap_of_two_seconds_between_restarts() {
    assert!(failed_reads(Duration::ZERO) > 0);
    assert_eq!(failed_reads(2 * SECOND), 0);
}

/// Takes each of three nodes down in turn, while reading 100 times a second.
fn failed_reads(gap: Duration) -> u32 {
    Sim::run(0, async |rt| {
        let nodes = [(); 3].map(|()| faulty_node(&rt));
        let mut builder = DistributedCache::<u32, u32>::builder().namespace("mtaio").replication(3);
        for (number, node) in nodes.iter().enumerate() {
            builder = builder.node(number.to_string(), node.clone());
        }
        let cache = builder.build(&rt).unwrap();
        cache.insert(&7, &42).await.unwrap();
        cache.settled().await;

        let mut failed = 0;
        for node in &nodes {
            for (link, time) in [(Link::Down, 3 * SECOND / 2), (Link::Up, gap)] {
                node.set_link(link);
                for _ in 0..time.as_millis() / 10 {
                    match cache.get(&7).await {
                        Ok(value) => assert_eq!(value, Some(42)),
                        Err(_) => failed += 1,
                    }
                    rt.sleep(SECOND / 100).await;
                }
            }
        }
        failed
    })
}

fn faulty_node(rt: &Sim) -> FaultNode<MemoryNode> {
    FaultNode::new(rt, MemoryNode::new(rt, 1 << 20).unwrap(), NodeFaults::new()).unwrap()
}
