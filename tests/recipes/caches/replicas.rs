//! What "Replication" says about a removal whose replay is lost.

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio_sim::Sim;

use crate::support::MINUTE;

#[test]
fn with_three_replicas_a_value_stays_removed() {
    for down in 0..3 {
        assert_eq!(read_after_a_lost_replay(down), None);
    }
}

/// Removes a key while the node at position `down` in its order is down, and stops the remover.
/// Returns what another process reads once all nodes are up.
fn read_after_a_lost_replay(down: usize) -> Option<u32> {
    Sim::run(0, async |rt| {
        let node = |_| FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20)?, NodeFaults::new());
        let nodes: Vec<_> = (0..3).map(node).collect::<Result<_, _>>().unwrap();
        let process = || {
            let builder = DistributedCache::<u32, u32>::builder().namespace("mtaio");
            let mut builder = builder.default_ttl(60 * MINUTE);
            for (number, node) in nodes.iter().enumerate() {
                builder = builder.node(number.to_string(), node.clone());
            }
            builder.replication(3).build(&rt).unwrap()
        };

        let remover = process();
        remover.insert(&7, &42).await.unwrap();
        remover.settled().await;
        let down: usize = remover.nodes_of(&7).unwrap()[down].parse().unwrap();
        nodes[down].set_link(Link::Down);
        remover.remove(&7).await.unwrap();
        drop(remover);

        rt.sleep(10 * MINUTE).await;
        nodes[down].set_link(Link::Up);
        rt.sleep(MINUTE).await;

        let reader = process();
        let value = reader.get(&7).await.unwrap();
        reader.settled().await;
        value
    })
}
