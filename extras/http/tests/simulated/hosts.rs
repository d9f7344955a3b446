//! What a client remembers about a host that has been idle.

use std::time::Duration;

use http::Method;
use mtaio::RuntimeExt;
use mtaio::limit::{MAX_PAUSE, Window, WindowLimiter};
use mtaio::policy::Policy;
use mtaio_http::ClientLayer;
use mtaio_http::client::Failure;
use mtaio_sim::Sim;
use tower_layer::Layer;

use crate::common::Reply::Status;
use crate::common::{Reply, Server, get, ms, request};

/// Sends four bursts, 15 minutes apart, to a host with a daily quota of 100. Returns how many
/// requests reach it.
fn sent(reply: Reply) -> usize {
    Sim::run(0, async |rt| {
        let layer = ClientLayer::with_policy(&rt, |rt, _| {
            let quota = WindowLimiter::new(rt, Window::Sliding(Duration::from_hours(24)), 100)?;
            let policy = Policy::builder(rt).deadline(ms(100)).rate_limit(&quota);
            policy.pause_on_retry_after(&quota, MAX_PAUSE).build()
        });
        let layer = layer.unwrap();
        let host = Server::new(&rt, &[reply]);
        let other_host = Server::new(&rt, &[Status(200, Vec::new())]);
        for _ in 0..4 {
            for _ in 0..110 {
                let _ = layer.layer(host.clone()).send(get()).await;
            }
            // Idle hosts are evicted during the requests to others.
            for _ in 0..90 {
                rt.sleep(Duration::from_secs(10)).await;
                let other = request(Method::GET, "http://other.test/");
                let _ = layer.layer(other_host.clone()).send(other).await;
            }
        }
        host.requests().len()
    })
}

#[test]
fn an_idle_host_keeps_its_quota() {
    assert_eq!(sent(Status(200, Vec::new())), 100);
}

#[test]
fn an_idle_host_keeps_its_retry_after() {
    assert_eq!(sent(Status(429, vec![("retry-after", "3600".to_owned())])), 1);
}

#[test]
fn a_host_whose_policy_cannot_be_built_gets_no_request() {
    Sim::run(0, async |rt| {
        let layer = ClientLayer::with_policy(&rt, |rt, host| {
            let limit = if host == Some("blocked.test") { 0 } else { 100 };
            let quota = WindowLimiter::new(rt, Window::Sliding(ms(1_000)), limit)?;
            Policy::builder(rt).rate_limit(&quota).build()
        });
        let host = Server::new(&rt, &[Status(200, Vec::new())]);
        let client = layer.unwrap().layer(host.clone());

        let error = client.send(request(Method::GET, "http://blocked.test/")).await.unwrap_err();
        assert_eq!(error.policy().failed(), Some(&Failure::Permanent));
        assert_eq!(host.requests().len(), 0);
        assert_eq!(client.send(get()).await.unwrap().status(), 200);
    });
}
