//! A full server with `noeviction` still renews, releases, finishes and reads.

use std::assert_matches;
use std::time::Duration;

use mtaio::cache::{CacheNode, NodeError};
use mtaio::lease::{Lease, LeaseError, Once};
use mtaio_redis::limit::SharedConcurrencyLimiter;
use mtaio_test::redis::Server;

use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol};

on_tokio_and_smol!(leases_and_claims_continue, permits_continue, records_are_read_and_completed);

const TTL: Duration = Duration::from_secs(9);

pub(crate) fn fill(server: &Server) {
    assert_eq!(server.say("CONFIG SET maxmemory 1"), "+OK");
    assert!(server.say("SET new 1").starts_with("-OOM"));
}

async fn leases_and_claims_continue(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let lease = Lease::builder(&node, "work").ttl(TTL).timeout(PATIENCE).build(&on.rt);
    let once = Once::builder(&node, "reports").timeout(PATIENCE).build(&on.rt);
    let (lease, once) = (lease.expect("valid settings"), once.expect("valid settings"));
    let held = lease.acquire().await.expect("should be available");
    let claim =
        once.claim("monday").await.expect("`claim` should succeed").expect("should be available");
    fill(&server);

    assert!(once.claim("monday").await.expect("a full server should allow this").is_none());
    claim.release().await.expect("a full server should allow this");
    let error = once.claim("tuesday").await.expect_err("a full server should reject a new key");
    assert_matches!(error, LeaseError::Server(NodeError::Full { .. }));

    let entry = server.say("GET mtaio:lease:work");
    let renewal =
        on.until("it is not renewed", async || server.say("GET mtaio:lease:work") != entry);
    held.run(renewal).await.expect("`run` should succeed");
    held.release().await;
    assert!(
        lease.try_acquire().await.expect("`try_acquire` should succeed").is_some(),
        "the lease should be released"
    );
}

async fn permits_continue(on: On) {
    let server = Server::start();
    let limiter = SharedConcurrencyLimiter::builder(&on.node(&server), "calls", 3);
    let limiter = limiter.ttl(TTL).timeout(TTL / 2).build(&on.rt).expect("valid settings");
    let permit = limiter.acquire().await.expect("should be available");
    fill(&server);
    // Two renewals, so that the settings are refreshed too.
    let calls = limiter.stats().calls;
    on.until("it is not renewed", async || limiter.stats().calls >= calls + 2).await;
    drop(permit);
    on.until("it is kept", async || server.say("EXISTS mtaio:permits:calls") == ":0").await;
    assert_eq!(limiter.stats().failed, 0, "{:?}", limiter.last_error());
}

/// The calls that the idempotency layer makes.
async fn records_are_read_and_completed(on: On) {
    let server = Server::start();
    let node = on.node(&server);
    let put = async |key: &str, expected: Option<&str>, value: &str| {
        let expected = expected.map(str::as_bytes);
        node.insert_if(key.as_bytes(), expected, value.as_bytes(), Some(10 * PATIENCE)).await
    };
    assert!(put("a", None, "running").await.expect("`put` should succeed"));
    fill(&server);
    assert!(put("a", Some("running"), "running").await.expect("a full server should allow this"));
    assert!(
        put("a", Some("running"), "the response").await.expect("a full server should allow this")
    );
    assert!(!put("a", None, "running").await.expect("a full server should allow this"));
    assert_eq!(
        node.get(b"a").await.expect("`get` should succeed").as_deref(),
        Some(&b"the response"[..])
    );
    assert_matches!(put("b", None, "running").await, Err(NodeError::Full { .. }));
}
