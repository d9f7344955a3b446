//! Failover, with a connector that always points to the current primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use mtaio::cache::CacheNode;
use mtaio::{Retryable, RuntimeExt};
use mtaio_redis::{Address, Connector, Endpoint};
use mtaio_test::ms;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, on_tokio_and_smol, patient};

on_tokio_and_smol!(
    writes_go_on_at_the_new_primary,
    a_process_that_only_reads_follows_the_primary,
    a_replica_without_a_primary_is_abandoned,
);

fn make_replica(replica: &Server, primary: &Server) {
    assert_eq!(replica.say(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), "+OK");
}

/// A connector that acts like a host name: it resolves to the current value of `port`.
fn by_name(port: &Arc<AtomicU16>, connect: impl Connector) -> impl Connector {
    let (port, connect) = (Arc::clone(port), Arc::new(connect));
    async move |to: Address| {
        let found = Endpoint::new(to.host(), port.load(Ordering::Relaxed));
        connect.connect(found.address().clone()).await
    }
}

fn start() -> Server {
    Server::start_with(&["--repl-diskless-sync-delay 0", "--replica-serve-stale-data no"])
}

async fn writes_go_on_at_the_new_primary(on: On) {
    let (old, new) = (start(), start());
    make_replica(&new, &old);
    let port = Arc::new(AtomicU16::new(old.port()));
    let builder = patient(old.endpoint()).track("");
    let node = builder.build(&on.rt, by_name(&port, on.connect)).expect("valid settings");
    node.insert(b"ada", b"36", None).await.expect("`insert` should succeed");
    on.until("no replication", async || new.say("GET ada") == "36").await;

    assert_eq!(new.say("REPLICAOF NO ONE"), "+OK");
    make_replica(&old, &new);
    // The name still resolves to the old primary.
    let error = node.insert(b"ada", b"37", None).await.expect_err("a replica should reject writes");
    println!("{error}");
    port.store(new.port(), Ordering::Relaxed);
    let mut failed = 1;
    while let Err(error) = node.insert(b"ada", b"37", None).await {
        println!("{error}");
        assert!(error.is_retryable() && failed < 10, "{error}");
        failed += 1;
        on.rt.sleep(error.retry_after().unwrap_or(ms(1))).await;
    }
    assert_eq!(new.say("GET ada"), "37");
    let stats = node.stats();
    assert!(stats.connections <= 4 && stats.is_connected, "{stats:?}");
    println!("{failed} failed, {stats:?}");
}

/// The old primary keeps its connections, and serves reads forever.
async fn a_process_that_only_reads_follows_the_primary(on: On) {
    let [old, new] = [(); 2].map(|()| Server::start_with(&["--repl-diskless-sync-delay 0"]));
    make_replica(&new, &old);
    let port = Arc::new(AtomicU16::new(old.port()));
    let builder = patient(old.endpoint());
    let node = builder.build(&on.rt, by_name(&port, on.connect)).expect("valid settings");
    node.ping().await.expect("`ping` should succeed");
    assert_eq!(new.say("REPLICAOF NO ONE"), "+OK");
    make_replica(&old, &new);
    port.store(new.port(), Ordering::Relaxed);
    let follows = async || {
        node.get(b"ada").await.expect("`get` should succeed");
        node.stats().connections > 1 && !node.stats().is_replica
    };
    on.until("it stays on the replica", follows).await;
    let reads = new.say("INFO commandstats");
    node.get(b"ada").await.expect("`get` should succeed");
    assert_ne!(new.say("INFO commandstats"), reads);
}

async fn a_replica_without_a_primary_is_abandoned(on: On) {
    let (mut old, replica, new) = (start(), start(), start());
    make_replica(&replica, &old);
    on.until("no replication", async || replica.say("GET ada") == "$-1").await;
    let port = Arc::new(AtomicU16::new(replica.port()));
    let builder = patient(replica.endpoint());
    let node = builder.build(&on.rt, by_name(&port, on.connect)).expect("valid settings");
    assert_eq!(node.get(b"ada").await.expect("a replica should serve reads"), None);

    old.kill();
    let is_alone = async || replica.say("GET ada").starts_with("-MASTERDOWN");
    on.until("it serves", is_alone).await;
    port.store(new.port(), Ordering::Relaxed);
    let error = node.get(b"ada").await.expect_err("the call should fail");
    assert!(error.to_string().contains("MASTERDOWN") && error.is_retryable(), "{error}");
    assert_eq!(node.get(b"ada").await.expect("the next call should succeed"), None);
    assert_eq!(node.stats().connections, 2);
}
