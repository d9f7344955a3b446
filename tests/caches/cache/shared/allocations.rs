//! A hit in the near cache allocates nothing.

use std::pin::pin;
use std::task::Poll;

use allocation_counter::measure;
use mtaio::cache::LayeredCache;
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
                assert!(matches!(read, Poll::Ready(Ok(Some(10)))));
            }
        });
        assert_eq!(counted.count_total, 0);
    });
}
