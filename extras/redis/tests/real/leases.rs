//! Leases and claims on a real server.

use std::assert_matches;
use std::time::{Duration, UNIX_EPOCH};

use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::lease::{Lease, LeaseError, Once};
use mtaio_runtime::Runtime;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol};

on_tokio_and_smol!(
    a_lease_has_one_holder,
    a_lease_is_lost_when_the_server_hangs,
    a_restart_without_data_ends_a_lease,
    ids_are_claimed_once,
    nobody_queues_behind_a_holder_of_an_earlier_release,
);

/// Long enough to survive a stall of several seconds. The simulated tests check exact timing.
const TTL: Duration = Duration::from_secs(9);

fn lease(on: &On, server: &Server) -> Lease {
    let builder = Lease::builder(&on.node(server), "work").ttl(TTL);
    builder.timeout(PATIENCE).build(&on.rt).expect("valid settings")
}

async fn a_lease_has_one_holder(on: On) {
    let server = Server::start();
    let (one, other) = (lease(&on, &server), lease(&on, &server));
    let held = one.acquire().await.expect("should be available");
    let entry = server.say("GET mtaio:lease:work");
    on.until("it is not renewed", async || server.say("GET mtaio:lease:work") != entry).await;
    assert!(other.try_acquire().await.expect("`try_acquire` should succeed").is_none());
    let first = held.fence();
    held.release().await;
    let next = other
        .try_acquire()
        .await
        .expect("`try_acquire` should succeed")
        .expect("the lease should be released");
    assert!(next.fence() > first);
    let second = next.fence();
    drop(next);
    assert!(one.acquire().await.expect("the lease should be released").fence() > second);

    let ttl: u64 = server.say("PTTL mtaio:lease:work")[1..].parse().expect("expected a number");
    assert!(ttl > 86_000_000 && ttl <= 86_409_000, "{ttl}");
    server.say("SET mtaio:lease:work text");
    let error = one.try_acquire().await.expect_err("a key with foreign data should be an error");
    assert!(mtaio::with_causes(&error).contains("the key holds no lease"), "{error}");
    assert_eq!(server.say("GET mtaio:lease:work"), "text");
}

async fn a_lease_is_lost_when_the_server_hangs(on: On) {
    let server = Server::start();
    let lease = lease(&on, &server);
    let work = async |_fence| {
        server.pause();
        on.rt.sleep(PATIENCE).await;
    };
    let ended = lease.run(work).await;
    server.resume();
    assert_matches!(ended, Err(LeaseError::Lost));
    lease.run(async |_fence| ()).await.expect("the next call should succeed");
}

/// The server has forgotten the holder, and may grant the lease to another instance.
async fn a_restart_without_data_ends_a_lease(on: On) {
    let mut server = Server::start();
    let (one, other) = (lease(&on, &server), lease(&on, &server));
    let held = one.acquire().await.expect("should be available");
    server.restart();
    let ended = held.run(on.rt.sleep(PATIENCE)).await;
    assert_matches!(ended, Err(LeaseError::Lost));
    let next = other.acquire().await.expect("should be available");
    assert!(next.fence() > held.fence());
}

async fn ids_are_claimed_once(on: On) {
    let server = Server::start();
    let once = || {
        let builder = Once::builder(&on.node(&server), "reports").ttl(10 * PATIENCE);
        builder.timeout(PATIENCE).build(&on.rt).expect("valid settings")
    };
    let claims = [once(), once(), once(), once()].map(|once| async move {
        once.claim("monday").await.expect("`claim` should succeed").is_some()
    });
    let claimed = futures_util::future::join_all(claims).await;
    assert_eq!(claimed.iter().filter(|is_claimed| **is_claimed).count(), 1);
    let tuesday = once()
        .claim("tuesday")
        .await
        .expect("`claim` should succeed")
        .expect("another id should be claimable");
    tuesday.release().await.expect("`release` should succeed");
    assert!(once().claim("tuesday").await.expect("`claim` should succeed").is_some());
    let brief = Once::builder(&on.node(&server), "reports").ttl(Duration::from_millis(50));
    let brief = brief.timeout(PATIENCE).build(&on.rt).expect("valid settings");
    let is_free = async || brief.claim("friday").await.expect("`claim` should succeed").is_some();
    assert!(is_free().await);
    on.until("the claim stays", is_free).await;
    on.until("its key is left", async || server.say("DBSIZE") == ":2").await;
}

/// An old holder compares the whole field with its name, so adding a waiter to the field would end
/// its lease.
async fn nobody_queues_behind_a_holder_of_an_earlier_release(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let now = on
        .rt
        .wall_clock()
        .duration_since(UNIX_EPOCH)
        .expect("the clock should be past 1970")
        .as_millis();
    let entry = format!("7 {} old 3600000", now + 3_000_000).into_bytes();
    node.insert(b"mtaio:lease:work", &entry, None).await.expect("`insert` should succeed");
    let lease =
        Lease::builder(&node, "work").timeout(PATIENCE).build(&on.rt).expect("valid settings");
    let check = async {
        on.until("it doesn't poll", async || node.stats().calls > 8).await;
        assert_eq!(node.get(b"mtaio:lease:work").await.expect("`get` should succeed"), Some(entry));
        node.insert(b"mtaio:lease:work", b"7 1 old 0", None)
            .await
            .expect("`insert` should succeed");
    };
    let (held, ()) = futures_util::future::join(lease.acquire(), check).await;
    assert!(held.expect("should be available").fence() > 7);
}
