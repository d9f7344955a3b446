//! What was read before a `clear` is not stored after it, by any process.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode, NodeFaults};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Gate, ms, on_every_runtime};

use crate::cache::shared::{below, over, three};

type Cache = LayeredCache<u32, u64>;

/// Two processes over one node, without invalidations.
fn two<R: Runtime>(rt: &R, node: &MemoryNode) -> [Cache; 2] {
    [(); 2].map(|()| {
        let remote =
            DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", node.client());
        let remote = remote.build(rt).expect("valid settings");
        LayeredCache::builder(&remote)
            .local_ttl(Duration::from_mins(1))
            .build()
            .expect("valid settings")
    })
}

async fn a_load_leaves_nothing_behind<R: Runtime>(rt: R) {
    for clearing in 0..2 {
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid size");
        let caches = two(&rt, &node);
        let (begun, gate) = (Gate::default(), Gate::default());
        let loads = rt.spawn({
            let (cache, begun, gate) = (caches[0].clone(), begun.clone(), gate.clone());
            async move {
                let load = async || {
                    begun.open();
                    gate.passed().await;
                    Ok::<_, ()>(Some(7))
                };
                cache.get_or_load(&1, load).await
            }
        });
        begun.passed().await;
        caches[clearing].clear().await.expect("`clear` should succeed");
        gate.open();
        assert_eq!(loads.await.expect("the task should finish").ok(), Some(Some(7)));
        for cache in &caches {
            assert_eq!(
                cache.get(&1).await.ok(),
                Some(None),
                "{clearing} should have cleared the key"
            );
        }
        // What is loaded later stays.
        rt.sleep(ms(2)).await;
        let load = async || Ok::<_, ()>(Some(8));
        assert_eq!(caches[0].get_or_load(&1, load).await.ok(), Some(Some(8)));
        assert_eq!(caches[1].get(&1).await.ok(), Some(Some(8)));
    }
}

on_every_runtime!(seeds = 10; a_load_leaves_nothing_behind, a_repair_does_not_restore_cleared_values);

/// A read finds a lagging node, and repairs it while the cache is being cleared.
async fn a_repair_does_not_restore_cleared_values<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let cache = over(&nodes, 3).build(&rt).expect("valid settings");
    for key in 0..5 {
        cache.insert(&key, &7).await.expect("`insert` should succeed");
        cache.settled().await;
        let behind = &nodes[below(&rt, 3)];
        behind.node().clear(b"").await.expect("`clear` should succeed");
        let reads = rt.spawn({
            let cache = cache.clone();
            async move { cache.get(&key).await.is_ok() }
        });
        rt.sleep(Duration::from_micros(500 * below(&rt, 12) as u64)).await;
        cache.clear().await.expect("`clear` should succeed");
        assert!(reads.await.expect("the task should finish"));
        cache.settled().await;
        assert_eq!(cache.get(&key).await.ok(), Some(None));
    }
}

/// One node is already empty while another still returns the old value.
#[test]
fn a_read_during_a_clear_restores_nothing() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = over(&nodes[..2], 2).build(&rt).unwrap();
        cache.insert(&1, &7).await.unwrap();
        // It writes the marker after 10 ms, and is cleared after 30 ms.
        nodes[1].set_faults(NodeFaults::new().latency(ms(20), ms(20))).unwrap();
        let late = async {
            rt.sleep(ms(5)).await;
            cache.get(&1).await.ok()
        };
        let (cleared, read) = futures::join!(cache.clear(), late);
        assert!(cleared.is_ok() && read == Some(Some(7)));
        cache.settled().await;
        assert_eq!(cache.get(&1).await.ok(), Some(None));
    });
}
