//! A hit in the near cache allocates nothing, and a miss little.

use std::assert_matches;
use std::pin::pin;
use std::task::Poll;

use allocation_counter::measure;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::Sim;
use mtaio_test::{Wakes, ms, poll_with};

use crate::cache::shared::{over, three};

#[test]
fn a_near_hit_allocates_nothing() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let remote = over(&nodes, 1).build(&rt).unwrap();
        let told = nodes[0].node().client().invalidations(10).unwrap();
        let cache = LayeredCache::builder(&remote).invalidations(told).build();
        let cache = cache.unwrap();
        cache.insert(&1, &10).await.unwrap();
        let wakes = Wakes::new();
        let counted = measure(|| {
            for _ in 0..100 {
                let read = poll_with(pin!(cache.get(&1)), &wakes);
                assert_matches!(read, Poll::Ready(Ok(Some(10))));
            }
        });
        assert_eq!(counted.count_total, 0);
    });
}

#[test]
fn a_miss_in_both_layers_allocates_no_lists() {
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let remote = DistributedCache::<u32, u32>::builder().namespace("numbers").node("a", node);
        let remote = remote.build(&rt).unwrap();
        let cache = LayeredCache::builder(&remote).local_ttl(ms(1_000)).build().unwrap();
        let load = async || Ok::<_, ()>(Some(7));
        cache.get_or_load(&0, load).await.unwrap();

        let counted = measure(|| {
            let read = poll_with(pin!(cache.get_or_load(&1, load)), &Wakes::new());
            assert_matches!(read, Poll::Ready(Ok(Some(7))));
        });
        assert!(counted.count_total < 20, "{}", counted.count_total);
    });
}
