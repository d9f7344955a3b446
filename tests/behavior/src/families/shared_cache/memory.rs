//! Cache nodes in memory.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio::cache::{FaultNode, Link, MemoryNode, NodeFaults};

use super::cluster::{self, Cluster, Connection};
use crate::world::{Error, World, ms};

type Node = FaultNode<MemoryNode>;

pub(super) fn cluster(w: &World) -> Result<Cluster, Error> {
    let servers = (0..cluster::nodes(w)).map(|_| MemoryNode::new(w, 1 << 20));
    let servers = servers.collect::<Result<Vec<_>, _>>()?;
    let clients = [clients(w, &servers, "first")?, clients(w, &servers, "second")?];

    let connect = |nodes: &[Node]| nodes.iter().map(connection).collect::<Result<_, _>>();
    let connections = [connect(&clients[0])?, connect(&clients[1])?];
    Ok(Cluster { connections, outages: Box::pin(outages(w.clone(), clients)) })
}

fn clients(w: &World, servers: &[MemoryNode], instance: &str) -> Result<Vec<Node>, Error> {
    let mut nodes = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let latency = w.about(ms(w.number("node_ms", "2 60")), (instance, index));
        let faults = NodeFaults::new().latency(latency, latency);
        nodes.push(FaultNode::new(w, server.client(), faults)?);
    }
    Ok(nodes)
}

fn connection(node: &Node) -> Result<Connection, Error> {
    Ok(Connection { invalidations: node.node().invalidations(100)?, node: Arc::new(node.clone()) })
}

async fn outages(w: World, clients: [Vec<Node>; 2]) -> Result<(), Error> {
    let flaky = NodeFaults::new().latency(ms(100), ms(280)).errors(0.3);

    for outage in cluster::outages(&w, "none down silent flaky") {
        let nodes = || clients.iter().flat_map(|nodes| &nodes[outage.nodes.clone()]);

        w.sleep(outage.after).await;
        match outage.kind {
            "down" => nodes().for_each(|node| node.set_link(Link::Down)),
            "silent" => nodes().for_each(|node| node.set_link(Link::Silent)),
            // These nodes never recover, so they miss writes even while earlier ones are replayed.
            _ => nodes().try_for_each(|node| node.set_faults(flaky))?,
        }

        w.sleep(outage.lasts).await;
        nodes().for_each(|node| node.set_link(Link::Up));
    }
    Ok(())
}
