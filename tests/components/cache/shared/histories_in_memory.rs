//! The [histories](mtaio_test::caches::histories) on nodes in memory.

use std::cell::RefCell;
use std::sync::Arc;

use mtaio::cache::{
    CacheNode, FaultNode, Invalidations, Invalidator, Link, MemoryNode, NodeFaults,
};
use mtaio_sim::{Explore, Sim};
use mtaio_test::caches::histories::{Cluster, Condition, LAYOUTS, check};
use mtaio_test::{first_seeds, ms, scaled};

struct Memory {
    rt: Sim,
    nodes: Vec<MemoryNode>,
    clients: RefCell<Vec<Client>>,
}

struct Client {
    instance: usize,
    node: usize,
    connection: FaultNode<MemoryNode>,
    losses: Invalidator,
}

const HEALTHY: NodeFaults = NodeFaults::new().latency(ms(1), ms(6));

impl Cluster for Memory {
    fn connect(&self, instance: usize, node: usize) -> (Arc<dyn CacheNode>, Vec<Invalidations>) {
        let client = self.nodes[node].client();
        let changes = client.invalidations(1_000).expect("valid settings");
        let (losses, lost) = Invalidations::channel(1_000).expect("valid settings");
        let connection = FaultNode::new(&self.rt, client, HEALTHY).expect("valid settings");
        let handle = Arc::new(connection.clone());
        self.clients.borrow_mut().push(Client { instance, node, connection, losses });
        (handle, vec![changes, lost])
    }

    fn set(&self, conditions: &[Condition]) {
        for Client { instance, node, connection, losses } in &*self.clients.borrow() {
            let condition = conditions[*node];
            let link = match (condition.is_down, condition.is_cut_off_from[*instance]) {
                (true, _) => Link::Down,
                (false, true) => Link::Silent,
                (false, false) => Link::Up,
            };
            if link != connection.link() {
                connection.set_link(link);
                losses.lost();
            }
            let faults = HEALTHY.lost_replies(if condition.loses_replies { 0.5 } else { 0.0 });
            connection.set_faults(faults).expect("valid settings");
        }
    }

    async fn wipe(&self, node: usize) {
        self.nodes[node].clear(b"").await.expect("`clear` should succeed");
    }
}

#[test]
#[ignore = "slow"]
fn no_read_is_stale_ten_seconds_after_the_last_fault() {
    for layout in LAYOUTS {
        Sim::explore(Explore::new().seeds(first_seeds(scaled(50))), |rt| async move {
            let node = |_| MemoryNode::new(&rt, 1 << 20).unwrap();
            let nodes = (0..layout.nodes()).map(node).collect();
            let cluster = Memory { rt: rt.clone(), nodes, clients: RefCell::default() };
            check(&rt, &cluster, layout).await;
        });
    }
}
