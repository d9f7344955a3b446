//! A client whose hosts have an adaptive limit each.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use http::{Request, Response};
use mtaio::limit::{Adaptation, AdaptiveConcurrency};
use mtaio::policy::{Endpoints, PolicySettings};
use mtaio::{ConfigError, Runtime};
use mtaio_http::{ClientLayer, client::BaseUrl};
use mtaio_sim::Sim;

use crate::support::SECOND;
use crate::support::regions::simulate;

const URLS: [&str; 2] = ["https://eu.example", "https://us.example"];

fn layer(rt: &impl Runtime, urls: Vec<BaseUrl>) -> Result<ClientLayer, ConfigError> {
    let hosts = Endpoints::in_order(urls)
        .configure(|url, host| {
            let limit = AdaptiveConcurrency::new(host.runtime(), Adaptation::new())?;
            let limit = limit.max_wait(Duration::from_millis(500))?;
            Ok(host.name(url.authority()).concurrency_limit(&limit))
        })
        .max_wait(Duration::from_millis(200))
        .timeout(Duration::from_secs(1))
        .build(rt)?;
    Ok(ClientLayer::new(rt)?.upstream_endpoints(&hosts))
}

fn after_a_slowdown(load: f64, layer: impl FnOnce(&Sim) -> ClientLayer) -> [f64; 6] {
    simulate(0, async |rt, regions| {
        let servers = regions.clone();
        let client = layer(&rt).wrap(tower::service_fn(move |request: Request<String>| {
            let servers = servers.clone();
            let reply = async move {
                servers.call(request.uri().host().unwrap()).await.map_err(io::Error::other)?;
                io::Result::Ok(Response::new(String::new()))
            };
            reply.boxed()
        }));

        let call = || {
            let client = client.clone();
            let request = Request::get("/users/1").body(String::new()).unwrap();
            async move { client.send(request).await.is_ok() }
        };
        regions.after_a_slowdown(load, call).await
    })
}

#[test]
fn requests_succeed_again_within_ten_seconds_after_both_hosts_were_slow() {
    let urls = URLS.map(|url| url.parse().unwrap());
    let shares = after_a_slowdown(0.8, |rt| layer(rt, urls.into()).unwrap());
    assert!(shares.iter().all(|share| *share >= 0.9), "{shares:?}");
}

#[test]
fn with_upstreams_and_the_same_timeout_no_request_succeeds_again() {
    let settings = PolicySettings { timeout: Some(SECOND), ..PolicySettings::default() };
    let layer =
        |rt: &Sim| ClientLayer::with_settings(rt, &settings).unwrap().upstreams(URLS).unwrap();
    assert_eq!(after_a_slowdown(0.65, layer), [0.0; 6]);
}
