//! Servers that evict keys, hide their policy, or lose their data in a crash.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use mtaio::lease::Once;
use mtaio::queue::Overflow;
use mtaio::with_causes;
use mtaio_http::server::IdempotencyLayer;
use mtaio_jobs::JobQueue;
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::stream::Publisher;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::redis::Server;
use tower::{Layer, ServiceExt, service_fn};

use crate::common::ServerExt;
use crate::common::hosts::{On, PATIENCE, on_tokio_and_smol};

on_tokio_and_smol!(
    a_full_server_replays_responses_but_takes_no_new_idempotency_key,
    claims_fail_until_the_user_may_run_info,
    jobs_and_publishers_warn_once_without_an_append_only_file_or_a_replica,
);

/// Writes 8 MB of keys with a TTL.
fn fill(server: &Server, prefix: &str) {
    let value = "x".repeat(8_000);
    for key in 0..1_000 {
        server.say(&format!("SET {prefix}:{key} {value} EX 3600"));
    }
}

async fn a_full_server_replays_responses_but_takes_no_new_idempotency_key(on: On) {
    let server = Server::start_with(&["--maxmemory 4mb", "--maxmemory-policy volatile-lru"]);
    let node = on.node(&server);
    on.until_reachable(&node).await;

    let charges = Arc::<AtomicU32>::default();
    let layer = || IdempotencyLayer::new(&on.rt, node.clone(), |_| Some("ada".to_owned()));
    let pay = async |layer: &IdempotencyLayer, key: u32| {
        let charges = Arc::clone(&charges);
        let service = layer.layer(service_fn(move |_: Request<Full<Bytes>>| {
            charges.fetch_add(1, Ordering::Relaxed);
            async { Ok::<_, Infallible>(Response::new(Full::<Bytes>::default())) }
        }));
        let request = Request::post("/").header("idempotency-key", key).body(Full::default());
        let Ok(response) = service.oneshot(request.expect("a valid request")).await;
        response.status()
    };

    // A server that may evict works while it has room.
    let first = layer();
    on.until("the payment fails", async || pay(&first, 100).await == 200).await;
    assert_eq!(charges.swap(0, Ordering::Relaxed), 1);

    let second = layer();
    for round in ["first", "retry"] {
        fill(&server, round);
        for key in 0..50 {
            pay(&second, key).await;
        }
    }
    assert_eq!(charges.load(Ordering::Relaxed), 0);
    assert_eq!(pay(&second, 0).await, 503);

    // The first layer's check is recent, so it still stores a response.
    server.say("FLUSHALL");
    on.until("the payment fails", async || pay(&first, 101).await == 200).await;
    on.until("it isn't replayed", async || pay(&second, 101).await == 200).await;
    assert_eq!(charges.load(Ordering::Relaxed), 1);
}

async fn claims_fail_until_the_user_may_run_info(on: On) {
    let server = Server::start();
    server.say("ACL SETUSER app on >pw ~* &* +@all -@dangerous");
    let node = on.node_at(server.endpoint().with_login("app", "pw"));
    let once = Once::builder(&node, "reports").timeout(PATIENCE);
    let once = once.build(&on.rt).expect("valid settings");

    for _ in 0..2 {
        let error = with_causes(&once.claim("monday").await.expect_err("the claim should fail"));
        assert!(error.contains("`+info`"), "{error}");
    }

    server.say("ACL SETUSER app +info");
    assert!(once.claim("monday").await.expect("the claim should succeed").is_some());
}

async fn jobs_and_publishers_warn_once_without_an_append_only_file_or_a_replica(on: On) {
    let primary = Server::start();
    let _replica = Server::start_with(&[&format!("--replicaof 127.0.0.1 {}", primary.port())]);
    let has_replica = async || primary.say("INFO replication").contains("connected_slaves:1");
    on.until("the replica doesn't connect", has_replica).await;

    let with_file = Server::start_with(&["--appendonly yes"]);
    for (server, expected) in [(Server::start(), 2), (with_file, 0), (primary, 0)] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        let node = on.node(&server);
        let store = RedisJobs::new(&node);

        for name in ["mails", "mails", "orders"] {
            let queue = JobQueue::<u32>::builder(name).build(&on.rt, store.clone());
            // A push would run in a task, whose thread has no recorder.
            queue.expect("valid settings").counts().await.expect("`counts` should succeed");
            let publisher =
                Publisher::new(&node, name, Overflow::DropOldest(10)).expect("valid settings");
            publisher.publish([("number", "1")]).await.expect("`publish` should succeed");
        }

        let warnings = log.fields().join("\n");
        assert_eq!(warnings.matches("`appendonly`").count(), expected, "{warnings}");
    }
}
