//! Cache nodes in memory.

use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio::cache::{FaultNode, Link, MemoryNode, NodeFaults};

use super::Connection;
use crate::world::{Error, World, ms};

type Node = FaultNode<MemoryNode>;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let servers = (0..super::nodes(&w)).map(|_| MemoryNode::new(&w, 1 << 20));
    let servers = servers.collect::<Result<Vec<_>, _>>()?;
    let clients = [clients(&w, &servers, "first")?, clients(&w, &servers, "second")?];

    let connect = |instance: usize| clients[instance].iter().map(connection).collect();
    super::run(&w, &connect, Box::pin(outage(&w, &clients))).await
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

async fn outage(w: &World, clients: &[Vec<Node>]) -> Result<(), Error> {
    let flaky = NodeFaults::new().latency(ms(100), ms(280)).errors(0.3);
    let count = super::failing_nodes(w);
    let nodes = || clients.iter().flat_map(|nodes| nodes.iter().take(count));

    w.sleep(w.about(ms(700), "outage")).await;
    match w.choose("outage", "none down silent flaky") {
        "down" => nodes().for_each(|node| node.set_link(Link::Down)),
        "silent" => nodes().for_each(|node| node.set_link(Link::Silent)),
        // These nodes never recover, so they miss writes even while earlier ones are replayed.
        "flaky" => return Ok(nodes().try_for_each(|node| node.set_faults(flaky))?),
        _ => return Ok(()),
    }

    w.sleep(super::down_time(w)).await;
    nodes().for_each(|node| node.set_link(Link::Up));
    Ok(())
}
