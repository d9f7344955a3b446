//! A write whose caller stops waiting after the node has stored the value.

use std::sync::Arc;
use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode, NodeFuture};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{Gate, in_virtual_time};

/// A node that stores a value when the first gate opens, and replies when the second one does.
struct Gated {
    node: MemoryNode,
    gates: Arc<[Gate; 3]>,
}

impl CacheNode for Gated {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        self.node.get(key)
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        Box::pin(async move {
            self.gates[0].passed().await;
            self.node.insert(key, value, ttl).await?;
            self.gates[2].open();
            self.gates[1].passed().await;
            Ok(())
        })
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        self.node.remove(key)
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        self.node.clear(prefix)
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.node.ping()
    }
}

in_virtual_time!(seeds = 10; a_value_read_during_a_cancelled_write_is_not_trusted);

async fn a_value_read_during_a_cancelled_write_is_not_trusted<R: Runtime>(rt: R) {
    for is_removal in [false, true] {
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
        let shared =
            DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", node.clone());
        let shared = shared.build(&rt).expect("valid settings");
        shared.insert(&1, &1).await.expect("`insert` should succeed");

        let gates = Arc::<[Gate; 3]>::default();
        let gated = Gated { node, gates: Arc::clone(&gates) };
        let shared = DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", gated);
        let shared = shared.build(&rt).expect("valid settings");
        let cache = LayeredCache::builder(&shared)
            .local_ttl(Duration::from_mins(1))
            .build()
            .expect("valid settings");
        assert_eq!(cache.get(&1).await.ok(), Some(Some(1)));

        let writer = rt.spawn({
            let cache = cache.clone();
            async move {
                let changed =
                    if is_removal { cache.remove(&1).await } else { cache.insert(&1, &2).await };
                changed.expect("the call should succeed");
            }
        });
        rt.yield_now().await;
        assert_eq!(cache.get(&1).await.ok(), Some(Some(1)), "the write should still be in flight");
        gates[0].open();
        gates[2].passed().await;
        writer.abort();
        assert!(writer.await.is_err(), "the write should be cancelled");
        let expected = if is_removal { None } else { Some(2) };
        assert_eq!(
            cache.get(&1).await.ok(),
            Some(expected),
            "the read should return the node's value"
        );
    }
}
