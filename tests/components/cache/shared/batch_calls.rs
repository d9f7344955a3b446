//! Batches of keys: one request to each node, and one to the origin.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use mtaio::cache::{
    CacheNode, DistributedCache, LayeredCache, Link, MemoryNode, NodeError, NodeFaults, NodeFuture,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use crate::cache::shared::{Node, over, three};

on_every_runtime!(
    seeds = 2;
    many_keys_wait_for_their_turn,
    one_rejected_value_does_not_affect_the_others,
    loads_in_flight_are_joined,
    a_node_without_write_many_gets_a_bounded_number_of_calls,
    without_nodes_the_origin_is_asked_once,
);

in_virtual_time!(
    seeds = 2;
    many_keys_take_one_request_per_node,
    more_keys_than_calls_take_several_writes,
);

async fn many_keys_wait_for_their_turn<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let remote = over(&nodes, 1).node_calls(10).node_timeout(ms(5_000));
    let remote = remote.build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let keys: Vec<u32> = (0..500).collect();
    let values: Vec<u64> = (0..500).collect();
    remote.insert_many(keys.iter().zip(&values)).await.expect("`insert_many` should succeed");
    let expected: Vec<_> = values.into_iter().map(Some).collect();
    assert_eq!(cache.get_many(&keys).await.ok(), Some(expected));
    remote.remove_many(&keys).await.expect("`remove_many` should succeed");
    assert_eq!(remote.get_many(&keys).await.ok(), Some(vec![None; 500]));
    let stats = remote.node_stats();
    assert!(stats.iter().all(|node| node.calls.turned_away == 0), "{stats:?}");
}

fn calls(nodes: &[Node]) -> Vec<u64> {
    nodes.iter().map(|node| node.stats().calls).collect()
}

async fn many_keys_take_one_request_per_node<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    // More than the keys of each node, and fewer than all keys.
    let remote = over(&nodes, 1).node_calls(60).build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let (asked, began) = (AtomicU64::new(0), AtomicU64::new(0));
    // Every third key has no value.
    let load = async |keys: Vec<u32>| {
        began.fetch_add(1, Ordering::SeqCst);
        asked.fetch_add(keys.len() as u64, Ordering::SeqCst);
        Ok::<_, ()>(keys.into_iter().filter(|key| key % 3 > 0).map(|key| (key, u64::from(key))))
    };
    let keys: Vec<u32> = (0..100).collect();
    let values = |keys: &[u32]| -> Vec<Option<u64>> {
        keys.iter().map(|key| (key % 3 > 0).then_some(u64::from(*key))).collect()
    };
    assert_eq!(cache.get_or_load_many(&keys, &load).await.ok(), Some(values(&keys)));
    assert_eq!(calls(&nodes), [2; 3], "expected one read and one write per node");
    assert_eq!((began.load(Ordering::SeqCst), asked.load(Ordering::SeqCst)), (1, 100));

    // Both values and absences are cached in the process and in the nodes.
    assert_eq!(cache.get_or_load_many(&keys, &load).await.ok(), Some(values(&keys)));
    assert_eq!(calls(&nodes), [2; 3]);
    let other = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let again = [&keys[..], &keys[..]].concat();
    assert_eq!(other.get_or_load_many(&again, &load).await.ok(), Some(values(&again)));
    assert_eq!((calls(&nodes), asked.load(Ordering::SeqCst)), (vec![3; 3], 100));
    remote.remove_many(&keys).await.expect("`remove_many` should succeed");
    remote.insert_many(keys.iter().zip(&[7; 100])).await.expect("`insert_many` should succeed");
    assert_eq!(remote.get_many(&keys).await.ok(), Some(vec![Some(7); 100]));
    assert_eq!(calls(&nodes), [6; 3]);

    let twice = async |_| Ok::<_, ()>([(200, 1), (200, 2)]);
    assert_eq!(other.get_or_load_many(&[200], twice).await.ok(), Some(vec![Some(1)]));

    let failed = other.get_or_load_many(&[1, 100], async |_| Err::<Vec<_>, _>("down")).await;
    assert_eq!(failed.expect_err("the call should fail").failure(), Some(&"down"));
}

/// A value that no node accepts is still returned, and the others are stored.
async fn one_rejected_value_does_not_affect_the_others<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1_000).expect("valid size");
    let remote =
        DistributedCache::<u32, String>::builder().namespace("mtaio").node("ada", node.clone());
    let remote = remote.max_value_size(2_000).build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let value = |key: u32| "x".repeat([10, 1_500, 20, 3_000, 30][key as usize]);
    let load = async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, value(key))));
    let keys: Vec<u32> = (0..5).collect();
    let loaded = cache.get_or_load_many(&keys, load).await.expect("the load should succeed");
    assert!(loaded.into_iter().eq(keys.iter().map(|key| Some(value(*key)))));
    assert_eq!((node.stats().len, cache.stats().local.len, cache.stats().unkept), (3, 3, 2));
}

/// Callers with overlapping keys load each key from the origin once.
async fn loads_in_flight_are_joined<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(1));
    let remote = over(&nodes, 1).build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let asked = Arc::new(AtomicU64::new(0));
    let callers = [0..60_u32, 40..100, 20..80].map(|keys| {
        let (clock, cache, asked) = (rt.clone(), cache.clone(), Arc::clone(&asked));
        rt.spawn(async move {
            let load = async |keys: Vec<u32>| {
                asked.fetch_add(keys.len() as u64, Ordering::SeqCst);
                clock.sleep(ms(5)).await;
                Ok::<_, ()>(keys.into_iter().map(|key| (key, u64::from(key))))
            };
            let expected: Vec<_> = keys.clone().map(|key| Some(u64::from(key))).collect();
            let keys: Vec<_> = keys.collect();
            assert_eq!(cache.get_or_load_many(&keys, load).await.ok(), Some(expected));
        })
    });
    for caller in callers {
        caller.await.expect("the task should finish");
    }
    assert_eq!(asked.load(Ordering::SeqCst), 100);
}

/// It implements only the required node methods, and fails for one key.
struct Simple<R: Runtime> {
    rt: R,
    node: MemoryNode,
    running: AtomicU64,
    most: AtomicU64,
}

impl<R: Runtime> CacheNode for Simple<R> {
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
            let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
            self.most.fetch_max(running, Ordering::SeqCst);
            self.rt.sleep(ms(1)).await;
            self.running.fetch_sub(1, Ordering::SeqCst);
            if key.ends_with(b":3") {
                return Err(NodeError::unavailable("only for this key"));
            }
            self.node.insert(key, value, ttl).await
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

/// And one failed write doesn't affect the others.
async fn a_node_without_write_many_gets_a_bounded_number_of_calls<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid size");
    let (running, most) = (AtomicU64::new(0), AtomicU64::new(0));
    let node = Arc::new(Simple { rt: rt.clone(), node, running, most });
    let shared =
        DistributedCache::<u32, u64>::builder().namespace("mtaio").node("ada", Arc::clone(&node));
    let shared = shared.node_calls(8).node_timeout(ms(5_000)).build(&rt);
    let cache = LayeredCache::builder(&shared.expect("valid settings"))
        .local_ttl(Duration::from_mins(1))
        .build();
    let cache = cache.expect("valid settings");
    let load = async |keys: Vec<u32>| Ok::<_, ()>(keys.into_iter().map(|key| (key, 7)));
    let callers = (0..4).map(async |caller: u32| {
        let keys: Vec<u32> = (8 * caller..8 * caller + 8).collect();
        cache.get_or_load_many(&keys, &load).await.expect("the load should succeed")
    });
    assert_eq!(join_all(callers).await, vec![vec![Some(7); 8]; 4]);
    assert!(node.most.load(Ordering::SeqCst) <= 8, "{:?}", node.most);
    assert_eq!((cache.stats().local.len, cache.stats().unkept), (31, 1));
}

async fn without_nodes_the_origin_is_asked_once<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let remote = over(&nodes, 1).build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    nodes.iter().for_each(|node| node.set_link(Link::Down));
    for _ in 0..2 {
        let loads = AtomicU64::new(0);
        let load = async |keys: Vec<u32>| {
            loads.fetch_add(1, Ordering::SeqCst);
            Ok::<_, ()>(keys.into_iter().map(|key| (key, 7)))
        };
        assert_eq!(cache.get_or_load_many(&[1, 2, 3], load).await.ok(), Some(vec![Some(7); 3]));
        assert_eq!(loads.load(Ordering::SeqCst), 1, "the origin should be called once");
    }
}

/// Two callers load 35 keys each, and a request may write 10 values.
async fn more_keys_than_calls_take_several_writes<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let remote = over(&nodes[..1], 1).node_calls(10).node_timeout(ms(5_000));
    let remote = remote.build(&rt).expect("valid settings");
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let loads = AtomicU64::new(0);
    // Every third key has no value.
    let load = async |keys: Vec<u32>| {
        loads.fetch_add(1, Ordering::SeqCst);
        Ok::<_, ()>(keys.into_iter().filter(|key| key % 3 > 0).map(|key| (key, u64::from(key))))
    };
    for _ in 0..2 {
        let callers = (0..2).map(async |caller: u32| {
            let keys: Vec<u32> = (35 * caller..35 * caller + 35).collect();
            let expected = keys.iter().map(|key| (key % 3 > 0).then_some(u64::from(*key)));
            let expected: Vec<_> = expected.collect();
            assert_eq!(cache.get_or_load_many(&keys, &load).await.ok(), Some(expected));
        });
        join_all(callers).await;
        // Each has called the origin once, and the node once to read and 4 times to write.
        assert_eq!((loads.load(Ordering::SeqCst), nodes[0].stats().calls), (2, 2 * 5));
    }
    let node = remote.node_stats()[0];
    assert_eq!((cache.stats().unkept, node.calls.turned_away), (0, 0));
}

/// A lagging node gets a removal after the value, even if the value was part of a batch.
#[test]
fn a_slow_node_brings_no_removed_value_back() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        for slow in 0..3 {
            let nodes = three(&rt, ms(1));
            let faults = NodeFaults::new().latency(ms(50), ms(50));
            nodes[slow].set_faults(faults).unwrap();
            let remote = over(&nodes, 3).node_calls(2).node_timeout(ms(1_000));
            let remote = remote.keep_removals(ms(5_000)).build(&rt);
            let remote = remote.unwrap();
            let keys: Vec<u32> = (0..6).collect();
            remote
                .insert_many(keys.iter().zip(&[7; 6]))
                .await
                .expect("two nodes should be a quorum");
            remote.remove(&5).await.expect("two nodes should be a quorum");
            remote.settled().await;
            rt.sleep(ms(5_000)).await;
            assert_eq!(remote.get(&5).await.ok(), Some(None), "node {slow} is slow");
        }
    });
}
