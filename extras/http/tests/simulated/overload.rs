//! A client and a server with random layers recover from a random disturbance.

use std::convert::Infallible;
use std::env;

use http::{Request, Response, StatusCode};
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter};
use mtaio::policy::{BreakerSettings, OnlyRetryable, Policy, PolicySettings, RetrySettings};
use mtaio_http::server::RejectLayer;
use mtaio_http::{ClientLayer, ReceiveDeadline, SendDeadline};
use mtaio_sim::Sim;
use mtaio_test::overload::{Remote, Timeline, Traffic, pick};
use tower::{ServiceBuilder, service_fn};

use crate::common::{Body, get};

#[derive(Debug)]
struct Case {
    traffic: Traffic,
    client: PolicySettings,
    is_adaptive: bool,
    /// Whether the limit is the server's rather than the client's.
    server_limits: bool,
}

#[test]
fn the_layers_recover_from_any_passing_disturbance() {
    let is_set = |name| env::var_os(name).is_some_and(|value| value == "1");
    let seeds = if is_set("MTAIO_SOAK") {
        300
    } else if is_set("MTAIO_MORE_SEEDS") {
        40
    } else {
        8
    };
    let run = |seed| {
        let verdict = Sim::run(seed, async |rt| {
            let case = Case::draw(&rt);
            let timeline = case.run(&rt).await;
            case.traffic.check(&timeline).map_err(|fault| format!("{fault}, in {case:?}"))
        });
        verdict.err().map(|fault| format!("seed {seed}: {fault}"))
    };
    let faults: Vec<_> = (0..seeds).filter_map(run).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

impl Case {
    fn draw(rt: &Sim) -> Self {
        let mut traffic = Traffic::draw(rt);
        let mean = traffic.service.mean;
        let server_limits = pick(rt, &[false, true]);
        let client = PolicySettings {
            deadline: Some(mean * pick(rt, &[12, 25])),
            retry: pick(rt, &[None, Some(RetrySettings::default())]),
            breaker: pick(rt, &[None, Some(BreakerSettings::default())]),
            timeout: Some(mean * 10),
            ..PolicySettings::default()
        };

        let is_adaptive = pick(rt, &[false, true]);
        if is_adaptive {
            traffic.allow_for_regrowth();
        }
        Self { traffic, client, is_adaptive, server_limits }
    }

    async fn run(&self, rt: &Sim) -> Timeline {
        if self.is_adaptive {
            let limit = |min| AdaptiveConcurrency::new(rt, Adaptation::new().range(min..=1_000));
            self.send(rt, limit(1).unwrap(), limit(1_000).unwrap()).await
        } else {
            let limit = |permits| ConcurrencyLimiter::new(rt, permits).unwrap();
            self.send(rt, limit(self.traffic.service.workers), limit(1_000)).await
        }
    }

    /// One side has the `limit`, and the other an `ample` one.
    async fn send<P: Limiter + Clone>(&self, rt: &Sim, limit: P, ample: P) -> Timeline {
        let (client, server) = if self.server_limits { (ample, limit) } else { (limit, ample) };
        let settings = self.client.clone();
        let client = ClientLayer::with_policy(rt, move |rt, _| {
            Policy::builder(rt)
                .settings(&settings, OnlyRetryable)?
                .concurrency_limit(&client)
                .build()
        });
        let client = client.unwrap();
        let layers = ServiceBuilder::new()
            .layer(SendDeadline::new(rt))
            .layer(ReceiveDeadline::new(rt, self.traffic.service.mean * 8).unwrap().trust_callers())
            .layer(RejectLayer::new())
            .layer(Policy::builder(rt).concurrency_limit(&server).build().unwrap().layer_once());

        let call = |remote: Remote| {
            let handler = service_fn(move |_: Request<Body>| handle(remote.clone()));
            let client = client.wrap(layers.service(handler));
            async move { client.send(get()).await.is_ok_and(|reply| reply.status().is_success()) }
        };
        self.traffic.run(rt, call).await
    }
}

async fn handle(backend: Remote) -> Result<Response<Body>, Infallible> {
    let mut response = Response::default();
    if backend.call().await.is_err() {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    Ok(response)
}
