//! Shared caches: placement of keys, quorums, failures, and coherence of near caches.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod allocations;
mod basic_operations;
mod batch_calls;
mod cancelled_writes;
mod cleared;
mod coherence;
mod corrupt_data;
mod counters;
mod deadlines;
mod failing_origin;
mod failures;
mod histories_in_memory;
mod in_memory;
mod invalid_settings;
mod invalidate_on;
mod key_placement;
mod kills;
mod layered;
mod missed_values;
mod nodes;
mod overflows;
mod picky;
mod refresh;
mod rejections;
mod replayed_tags;
mod replays;
mod replication_changes;
mod scripted;
mod short_deadlines;
mod skewed;
mod slow_loads;
mod tag_lifetimes;
mod tags;
mod tags_of_key;
mod tombstones;
mod undecodable;
mod unreachable;
mod waiting_for_replays;
mod warnings;

use std::time::Duration;

use mtaio::Runtime;
use mtaio::cache::{DistributedCache, DistributedCacheBuilder, FaultNode, MemoryNode, NodeFaults};
use mtaio::policy::BreakerSettings;

/// A random number below `n`, from the seed of a simulation.
pub fn below<R: Runtime>(rt: &R, n: usize) -> usize {
    ((u128::from(rt.entropy()) * n as u128) >> 64) as usize
}

pub type Node = FaultNode<MemoryNode>;

pub const NAMES: [&str; 3] = ["ada", "bob", "eve"];

/// Three nodes with a latency of up to `latency`.
pub fn three<R: Runtime>(rt: &R, latency: Duration) -> [Node; 3] {
    NAMES.map(|_| {
        let memory = MemoryNode::new(rt, 1 << 20).expect("valid settings");
        let faults = NodeFaults::new().latency(Duration::ZERO, latency);
        FaultNode::new(rt, memory, faults).expect("valid settings")
    })
}

/// A cache over `nodes`, with `replication` copies of each key.
pub fn over(nodes: &[Node], replication: usize) -> DistributedCacheBuilder<u32, u64> {
    let breaker =
        BreakerSettings { window: 20, min_calls: Some(5), probes: 1, ..Default::default() };
    let builder = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .replication(replication)
        .node_timeout(if mtaio_test::is_real_time() {
            mtaio_test::LONG
        } else {
            mtaio_test::ms(50)
        })
        .node_breaker(breaker);
    nodes.iter().zip(NAMES).fold(builder, |builder, (node, name)| builder.node(name, node.clone()))
}

/// A cache that uses only one of the nodes.
pub fn alone<R: Runtime>(rt: &R, nodes: &[Node], node: usize) -> DistributedCache<u32, u64> {
    let cache = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .node(NAMES[node], nodes[node].clone());
    cache.build(rt).expect("valid settings")
}
