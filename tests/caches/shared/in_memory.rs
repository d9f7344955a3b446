//! The guide's promises on a `MemoryNode`.

use mtaio::cache::MemoryNode;
use mtaio_sim::{Explore, Sim};

use super::promises::{Client, check};

#[test]
fn a_memory_node_keeps_the_promises() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
        let client = |node| Client::new(node, |node: &MemoryNode| node.invalidations(1_000).ok());
        check(&rt, [node.client(), node].map(client), true).await;
    });
}
