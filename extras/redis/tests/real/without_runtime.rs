//! Calls fail immediately without a usable runtime, such as on a node in a `static` after the runtime has
//! shut down. In a loop, they still yield to other tasks.

use std::assert_matches;
use std::time::Duration;

use mtaio::Retryable;
use mtaio::cache::{CacheNode, NodeError};
use mtaio::time::{Backoff, timeout};
use mtaio_redis::RedisNode;
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, connect_by_smol, connect_by_tokio, on_tokio_and_smol};

on_tokio_and_smol!(a_loop_of_rejected_calls_can_time_out);

async fn a_loop_of_rejected_calls_can_time_out(on: On) {
    let mut server = Server::start();
    let builder = RedisNode::builder(server.endpoint());
    let node = on.build(builder.backoff(Backoff::constant(Duration::from_secs(1_000))));
    server.kill();
    while node.ping().await.expect_err("should fail during the outage").retry_after().is_none() {}
    let endless = async {
        loop {
            node.get(b"ada").await.expect_err("should fail during the outage");
            node.get_many(&[]).await.expect("`get_many` should succeed");
        }
    };
    assert!(timeout(&on.rt, ms(20), endless).await.is_err());
}

async fn connected(on: On, server: &Server) -> RedisNode {
    let node = on.node(server);
    node.ping().await.expect("`ping` should succeed");
    node
}

async fn fails_at_once<R: Runtime>(rt: R, node: &RedisNode) {
    for _ in 0..3 {
        let called = timeout(&rt, PATIENCE, node.get(b"ada")).await;
        let error =
            called.expect("the call should return immediately").expect_err("the call should fail");
        assert_matches!(error, NodeError::Unavailable { .. });
    }
}

#[test]
#[ignore = "needs redis-server"]
fn after_the_end_of_tokio() {
    let server = Server::start();
    let connect = connect_by_tokio;
    let node = mtaio_tokio::block_on(async |rt| connected(On::new(&rt, connect), &server).await);
    let node = node.unwrap();
    mtaio_tokio::block_on(async |rt| fails_at_once(rt, &node).await).unwrap();
}

#[test]
#[ignore = "needs redis-server"]
fn after_the_end_of_smol() {
    let server = Server::start();
    let connect = connect_by_smol;
    let node = mtaio_smol::block_on(async |rt| connected(On::new(&rt, connect), &server).await);
    let node = node.unwrap();
    mtaio_smol::block_on(async |rt| fails_at_once(rt, &node).await).unwrap();
}
