//! The nodes of a shared cache, how keys are spread over them, and when they fail.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use mtaio::cache::{
    CacheNode, DistributedCache, DistributedCacheBuilder, Invalidations, ReplayError,
};

use crate::world::{Error, World, ms};

pub(super) struct Cluster {
    /// Each instance's connections to all servers.
    pub(super) connections: [Vec<Connection>; 2],
    /// Injects the outages, and ends after the last one.
    pub(super) outages: LocalBoxFuture<'static, Result<(), Error>>,
}

/// An instance's connection to one server.
pub(super) struct Connection {
    pub(super) node: Arc<dyn CacheNode>,
    pub(super) invalidations: Invalidations,
}

pub(super) struct Outage {
    pub(super) kind: &'static str,
    pub(super) nodes: Range<usize>,
    /// The time since the start of the program, or since the end of the previous outage.
    pub(super) after: Duration,
    pub(super) lasts: Duration,
}

pub(super) fn nodes(w: &World) -> usize {
    w.number("nodes", "1 2 2 3")
}

/// Chooses up to two outages. The first of the `kinds` is `none`.
pub(super) fn outages(w: &World, kinds: &'static str) -> Vec<Outage> {
    let kind = w.choose("outage", kinds);
    if kind == "none" {
        return Vec::new();
    }

    let count = nodes(w);
    let mut outages = vec![Outage {
        kind,
        nodes: if w.flag("all_nodes") { 0..count } else { 0..1 },
        after: w.about(ms(700), "outage"),
        lasts: ms(w.number("down_ms", "2000 10000")),
    }];

    let nodes = match w.choose("second_outage", "none none none first last all") {
        "first" => 0..1,
        "last" => count - 1..count,
        "all" => 0..count,
        _ => return outages,
    };
    outages.push(Outage {
        kind: Some(w.choose("second_kind", kinds)).filter(|it| *it != "none").unwrap_or(kind),
        nodes,
        after: w.about(ms(w.number("up_ms", "300 4000")), "second outage"),
        lasts: ms(2_000),
    });
    outages
}

pub(super) fn builder(w: &World, nodes: &[Connection]) -> DistributedCacheBuilder<u64, u64> {
    let mut builder = DistributedCache::<u64, u64>::builder().namespace("users");
    for (index, Connection { node, .. }) in nodes.iter().enumerate() {
        builder = builder.node(format!("node-{index}"), Arc::clone(node));
    }

    builder = match nodes.len() {
        2 if !w.flag("sharded") => builder.high_availability(),
        3 => builder.replication(3),
        _ => builder,
    };
    if let Some(timeout) = w.time("node_timeout", "none 300") {
        builder = builder.node_timeout(timeout);
    }
    if let Some(period) = w.time("keep_removals", "none none 2000") {
        builder = builder.keep_removals(period);
    }
    builder
}

/// Waits for an instance's pending removals, as a process does before it exits.
pub(super) async fn await_replay(
    w: &World,
    replayed: impl Future<Output = Result<(), ReplayError>>,
) {
    let Some(patience) = w.time("replayed", "none none 15000 500") else { return };
    w.log("await_replay", "");
    match w.give_up_after(patience, replayed).await {
        Some(result) => w.outcome("replayed", 0, &result),
        None => w.log("replayed", "left"),
    }
}
