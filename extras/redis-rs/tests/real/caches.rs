//! The guide's promises for shared caches, on servers that also hold other data.

use futures_util::future::try_join_all;
use mtaio::cache::CacheNode;
use mtaio_test::caches::promises::{Client, check};
use mtaio_test::redis::{Cluster, Server};
use redis::aio::ConnectionLike;

use crate::common::hosts::{On, on_tokio, watched};
use crate::{connect, connect_to, node_with};

#[test]
#[ignore = "needs redis-server"]
fn promises_hold_on_one_server() {
    watched("promises_hold_on_one_server", || {
        on_tokio(async |on| {
            let server = Server::start();
            let connections = [connect(&server, "").await, connect(&server, "").await];
            check_nodes(&on, connections).await;
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn promises_hold_on_a_cluster() {
    watched("promises_hold_on_a_cluster", || {
        on_tokio(async |on| {
            let cluster = Cluster::start(3);
            let connections = [connect_to(&cluster).await, connect_to(&cluster).await];
            check_nodes(&on, connections).await;
        });
    });
}

async fn check_nodes<C>(on: &On, [one, other]: [C; 2])
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    let nodes = [node_with(on, one).await, node_with(on, other).await];
    let keys: Vec<_> = (0..3_000).map(|number| format!("other:{number}")).collect();
    let inserts = keys.iter().map(|key| nodes[0].insert(key.as_bytes(), b"1", None));
    try_join_all(inserts).await.expect("the inserts should succeed");
    check(&on.rt, nodes.map(|node| Client::new(node, |_| None)), false).await;
}
