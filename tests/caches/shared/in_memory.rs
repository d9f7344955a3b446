//! The guide's promises on a `MemoryNode`.

use std::time::Duration;

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::{Explore, Sim};

use super::promises::{Client, check};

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
        let shared = DistributedCache::<u32, u32>::builder().node("cache-1", node).build(&rt);
        let cache = LayeredCache::builder(&shared.unwrap())
            .invalidations(invalidations)
            .stale_on_error(Duration::from_secs(60));
        let cache = cache.build().unwrap();
        cache.insert(&0, &7).await.unwrap();
        cache
    });
    assert_eq!(cache.remote().stats().writes, 1);
}
