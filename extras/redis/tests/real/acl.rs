//! Users with restricted permissions.

use futures_util::StreamExt;
use mtaio::cache::{CacheNode, Invalidation};
use mtaio::lease::{Lease, Once};
use mtaio::limit::Rate;
use mtaio::monitor::{Page, Registry};
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_test::caches::node_contract;
use mtaio_test::redis::Server;

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol, patient};
use crate::permissions::documented_permissions;

on_tokio_and_smol!(a_key_prefix_applies_to_everything, a_hidden_eviction_policy_needs_attention);

/// Uses every component that has stats once, and returns the problems reported afterwards.
async fn use_everything(on: &On, node: &mtaio_redis::RedisNode) -> Vec<String> {
    let (rt, registry) = (&on.rt, Registry::new());
    let lease = Lease::builder(node, "work").timeout(PATIENCE).build(rt).expect("valid settings");
    lease.run(async |_fence| ()).await.expect("the ACL should allow the call");
    registry.watch("lease", move || lease.stats()).expect("`watch` should succeed");

    let rate =
        SharedRateLimiter::builder(node, "calls", Rate::per_minute(1).expect("valid rate"), 1);
    let rate = rate.timeout(PATIENCE).build(rt).expect("valid settings");
    rate.acquire().await.expect("the ACL should allow the call");
    registry.watch("rate", move || rate.stats()).expect("`watch` should succeed");

    let permits =
        SharedConcurrencyLimiter::builder(node, "calls", 1).ttl(2 * PATIENCE).timeout(PATIENCE);
    drop(
        permits
            .build(rt)
            .expect("valid settings")
            .acquire()
            .await
            .expect("the ACL should allow the call"),
    );

    #[cfg(feature = "jobs")]
    {
        let store = mtaio_redis::jobs::RedisJobs::new(node);
        let queue =
            mtaio_jobs::JobQueue::<u32>::builder("mails").build(rt, store).expect("valid settings");
        assert!(queue.push(&1).await.expect("the ACL should allow the call").is_new);
        registry.watch("jobs", move || queue.stats()).expect("`watch` should succeed");
    }
    let mut problems: Vec<_> =
        Page::new(rt, "shop", &registry).problems().iter().map(ToString::to_string).collect();
    problems.sort();
    problems
}

async fn a_key_prefix_applies_to_everything(on: On) {
    let server = Server::start();
    server.say(&format!("ACL SETUSER app on >pw ~app:* {}", documented_permissions()));
    server.say("SET other 1");
    let builder = patient(server.endpoint().with_login("app", "pw")).key_prefix("app:");
    let node = on.build(builder.track("users:"));
    assert_eq!(use_everything(&on, &node).await, [""; 0]);
    let once = Once::builder(&node, "reports").timeout(PATIENCE);
    let once = once.build(&on.rt).expect("valid settings");
    assert!(once.claim("monday").await.expect("the ACL should allow the call").is_some());
    let keys = "app:mtaio:lease:work app:mtaio:once:reports|monday app:mtaio:rate:calls";
    assert_eq!(server.say(&format!("EXISTS {keys}")), ":3");

    let mut changes = node.invalidations(8).expect("should subscribe");
    server.say("SET app:users:ada 36");
    assert_eq!(changes.next().await, Some(Invalidation::Key((*b"users:ada").into())));

    node.clear(b"").await.expect("the ACL should allow the call");
    node_contract::everything_works(&on.rt, &node).await;
    assert_eq!(server.say("GET other"), "1", "`clear` should stay within the prefix");
}

async fn a_hidden_eviction_policy_needs_attention(on: On) {
    let server = Server::start_with(&["--maxmemory 100mb", "--maxmemory-policy allkeys-lru"]);
    server.say("ACL SETUSER app on >pw ~* &* +@all -@dangerous");
    let node = on.node_at(server.endpoint().with_login("app", "pw"));
    let names = ["jobs", "lease", "rate"].into_iter().skip(usize::from(!cfg!(feature = "jobs")));
    let expected = names
        .map(|name| format!("{name} can't check whether its server evicts keys: allow `INFO`"));
    assert_eq!(use_everything(&on, &node).await, expected.collect::<Vec<_>>());
}
