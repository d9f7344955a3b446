//! An `IdempotencyLayer` warns if its server may evict its keys.

use std::assert_matches;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use mtaio::RuntimeExt;
use mtaio_http::server::IdempotencyLayer;
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};
use mtaio_test::log::{Recorder, set_subscriber};
use tower::{Layer, ServiceExt, service_fn};

const CHECK: &str = include_str!("../../src/may_evict.lua");

// The replies to a check.
const NO_EVICTION: i64 = 0;
const ALL_KEYS: i64 = 1;
const DENIED: i64 = 2;
const VOLATILE: i64 = 3;

/// The user may not run the check's script at all.
const NO_EVALSHA: i64 = -1;

/// Serves requests for a minute under each policy, and returns the warnings.
fn warnings(policies: &[i64]) -> Vec<String> {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let net = Net::new(&rt);
        let redis = Redis::new(&rt);
        redis.listen(&net.host("redis"), 6379).unwrap();
        let policy = Arc::<AtomicI64>::default();
        let current = Arc::clone(&policy);
        redis.script(CHECK, "any hash", move |_| {
            Reply::Array(vec![Reply::Integer(current.load(Ordering::Relaxed))])
        });

        let current = Arc::clone(&policy);
        redis.intercept(move |command| {
            let is_denied =
                command[0] == b"EVALSHA" && current.load(Ordering::Relaxed) == NO_EVALSHA;
            is_denied.then(|| Reply::Error("NOPERM this user may not run 'evalsha'".into()))
        });

        let host = net.host("api");
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).connect(&host).unwrap();
        let layer = IdempotencyLayer::new(&host, node, |_| Some("ada".to_owned()));
        let service = layer.layer(service_fn(async |_: Request<Full<Bytes>>| {
            Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
        }));

        for (minute, &next) in policies.iter().enumerate() {
            policy.store(next, Ordering::Relaxed);
            for key in minute * 12..(minute + 1) * 12 {
                let request = Request::post("/").header("idempotency-key", key);
                let response = service.clone().oneshot(request.body(Full::default()).unwrap());
                assert_eq!(response.await.unwrap().status(), 200);
                rt.sleep(Duration::from_secs(5)).await;
            }
        }
    });
    log.fields()
}

#[test]
fn each_change_to_an_evicting_policy_is_logged_once() {
    assert_eq!(warnings(&[NO_EVICTION]), [""; 0]);

    let warnings = warnings(&[VOLATILE, VOLATILE, NO_EVICTION, ALL_KEYS]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings.iter().all(|text| text.contains("may evict idempotency keys")));
}

#[test]
fn a_hidden_policy_is_logged_once() {
    for denial in [DENIED, NO_EVALSHA] {
        let warnings = warnings(&[denial, denial]);
        assert_matches!(&warnings[..], [text] if text.contains("allow `INFO`"), "{warnings:?}");
    }
}
