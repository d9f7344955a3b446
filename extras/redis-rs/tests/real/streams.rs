//! `mtaio-redis` consumer groups over `redis` crate connections. They need `redis-server`.

#[path = "../../../redis/tests/common/streams.rs"]
mod shared;

use mtaio_redis::stream::StreamNode;
use mtaio_test::redis::Cluster;
use redis::cluster::ClusterClientBuilder;

use crate::common::hosts::{On, PATIENCE, on_tokio, watched};
use crate::node_with;

async fn clients(on: &On, cluster: &Cluster) -> [impl StreamNode + Clone; 2] {
    let urls = cluster.0.iter().map(|server| format!("redis://127.0.0.1:{}", server.port()));
    let client = ClusterClientBuilder::new(urls).response_timeout(PATIENCE).build();
    let client = client.expect("valid settings");
    let connect = async || client.get_async_connection().await.expect("should connect");
    [node_with(on, connect().await).await, node_with(on, connect().await).await]
}

#[test]
#[ignore = "needs redis-server"]
fn instances_share_a_stream_in_a_cluster() {
    watched("instances_share_a_stream_in_a_cluster", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            let [one, other] = clients(&on, &cluster).await;
            shared::entries_are_shared(&on.rt, &one, &other).await;
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn dead_letters_can_be_retried_in_a_cluster() {
    watched("dead_letters_can_be_retried_in_a_cluster", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            let [node, _] = clients(&on, &cluster).await;
            shared::dead_letters_are_repeated(&on.rt, &node).await;
        });
    });
}
