//! More keys change between two calls of a layered cache than its invalidations can buffer.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use mtaio::cache::{DistributedCache, Invalidations, LayeredCache, MemoryNode};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};

/// The `overflows` field of each warning.
fn overflows(log: &Recorder) -> Vec<String> {
    log.events().iter().map(|event| event.field("overflows").unwrap().to_owned()).collect()
}

fn users(rt: &Sim, node: MemoryNode) -> DistributedCache<u32, u32> {
    DistributedCache::builder().node("ada", node).namespace("users").build(rt).unwrap()
}

#[test]
fn only_an_overflow_empties_the_near_cache_and_is_logged() {
    for (capacity, changes, overflows_buffer) in
        [(1_000, 1_000, false), (1_000, 1_001, true), (10_000, 1_001, false)]
    {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, async |rt| {
            let node = MemoryNode::new(&rt, 1 << 20).unwrap();
            let other = users(&rt, node.client());
            let invalidations = node.invalidations(capacity).unwrap();
            let cache = LayeredCache::builder(&users(&rt, node)).invalidations(invalidations);
            let cache = cache.build().unwrap();
            cache.insert(&0, &7).await.unwrap();

            for key in 1..=changes {
                other.insert(&key, &key).await.unwrap();
            }
            assert_eq!(cache.get(&0).await.unwrap(), Some(7));
            assert_eq!(cache.stats().local.hits, u64::from(!overflows_buffer));
        });

        assert_eq!(overflows(&log).len(), usize::from(overflows_buffer));
        assert!(log.events().iter().all(|it| it.field("namespace").unwrap().contains("users")));
    }
}

#[test]
fn the_warning_repeats_when_the_count_doubles_and_ignores_a_cleared_server() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let (invalidator, invalidations) = Invalidations::channel(1).unwrap();
        let shared = users(&rt, MemoryNode::new(&rt, 1 << 20).unwrap());
        let cache = LayeredCache::builder(&shared).invalidations(invalidations).build().unwrap();

        invalidator.key(*b"key");
        invalidator.all();
        cache.get(&0).await.unwrap();
        assert_eq!(overflows(&log).len(), 0);

        for _ in 0..10 {
            (0..5).for_each(|_| invalidator.key(*b"key"));
            cache.get(&0).await.unwrap();
        }
    });
    assert_eq!(overflows(&log), ["1", "2", "4", "8"]);
}
