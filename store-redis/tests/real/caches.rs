//! The guide's promises for shared caches, on a server that also holds other data.

use crate::cache_promises::{Client, check};
use crate::common::hosts::{On, on_tokio_and_smol, patient};
use crate::common::server::Server;

on_tokio_and_smol!(promises_hold_with_tracking, promises_hold_without_tracking);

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
