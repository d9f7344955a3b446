//! The guide's promises for shared caches, on a server that also holds other data.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache};
use mtaio_test::caches::promises::{Client, check};
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};

on_tokio_and_smol!(
    promises_hold_with_tracking,
    promises_hold_without_tracking,
    a_load_that_outlasts_a_tombstone_is_not_stored,
);

async fn promises_hold_with_tracking(on: On) {
    check_server(&on, &Server::start(), true).await;
}

async fn promises_hold_without_tracking(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER default -client");
    check_server(&on, &server, false).await;
}

async fn check_server(on: &On, server: &Server, is_tracking: bool) {
    let pairs: Vec<_> = (0..3_000).map(|number| format!("other:{number} 1")).collect();
    assert!(server.say(&format!("MSET {}", pairs.join(" "))).contains("OK"));

    let nodes = [(); 2].map(|()| on.build(patient(server.endpoint()).track("")));
    let clients =
        nodes.clone().map(|node| Client::new(node, |node| node.invalidations(1_000).ok()));
    check(&on.rt, clients, is_tracking).await;
    assert_eq!(nodes[0].stats().is_tracking, is_tracking);
}

async fn a_load_that_outlasts_a_tombstone_is_not_stored(on: On) {
    let server = Server::start();
    let keep_removals = Duration::from_millis(500);
    let nodes = [(); 2].map(|()| on.build(patient(server.endpoint()).track("")));
    let [a, b] = nodes.clone().map(|node| {
        let invalidations = node.invalidations(1_000).expect("valid settings");
        let shared = DistributedCache::<u32, u32>::builder()
            .namespace("mtaio")
            .node("cache-1", node)
            .node_timeout(Duration::from_mins(2))
            .keep_removals(keep_removals);
        let cache = LayeredCache::builder(&shared.build(&on.rt).expect("valid settings"));
        cache.invalidations(invalidations).build().expect("valid settings")
    });

    let load = async || {
        b.remove(&0).await.expect("`remove` should succeed");
        nodes[0].ping().await?;
        on.rt.sleep(2 * keep_removals).await;
        assert_eq!(nodes[1].get(b"mtaio:v1:0").await?, None, "the tombstone should have expired");
        nodes[0].ping().await.map(|()| Some(7))
    };
    a.get_or_load(&0, load).await.expect("the load should succeed");
    assert_eq!(b.get(&0).await.ok(), Some(None));
    assert_eq!(a.stats().losses, 0, "the first connection should not count as a loss");
}
