//! The circuit breakers of a client, in the simulator: which requests share one, and what they count.

use std::assert_matches;

use crate::common::Reply::{Breaks, Hangs};
use crate::common::{Reply, Server, get, ms, request, seconds, survives, with};
use http::Method;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::Registry;
use mtaio::policy::{BreakerSettings, OnlyRetryable, Policy, PolicyError, PolicySettings};
use mtaio::{Retryable, RuntimeExt};
use mtaio_http::ClientLayer;
use mtaio_sim::Sim;
use tower_layer::Layer;

#[test]
fn by_default_a_host_that_fails_gets_no_requests_for_5_s() {
    Sim::run(0, |rt| async move {
        let (server, layer) = (Server::new(&rt, &[const { Breaks }; 99]), ClientLayer::new(&rt));
        let client = layer.unwrap().layer(server.clone());
        let is_open = async || {
            let error = client.send(get()).await.unwrap_err();
            matches!(error.policy(), PolicyError::Open(_))
        };
        while !is_open().await {}
        assert_eq!(server.requests().len(), 10);
        rt.sleep(ms(4_800)).await;
        assert!(is_open().await);
        rt.sleep(ms(200)).await;
        assert!(!is_open().await);

        let (server, layer) = (Server::new(&rt, &[const { Breaks }; 99]), ClientLayer::new(&rt));
        let layer = with(layer.unwrap(), |settings| settings.breaker = None);
        for _ in 0..30 {
            layer.layer(server.clone()).send(get()).await.unwrap_err();
        }
        assert!(server.requests().len() >= 30);
    });
}

#[test]
fn each_authority_has_a_circuit_breaker() {
    survives(|rt| async move {
        let breaker = BreakerSettings { window: 2, probes: 1, ..BreakerSettings::default() };
        let settings =
            PolicySettings { breaker: Some(breaker), retry: None, ..PolicySettings::default() };
        let layer = ClientLayer::with_settings(&rt, &settings).unwrap();
        let ask = |uri: &str, reply: Reply| {
            let (service, request) =
                (layer.layer(Server::new(&rt, &[reply])), request(Method::GET, uri));
            async move { service.send(request).await }
        };
        // A server that rejects requests is not down.
        for reply in [429.into(), 429.into(), Breaks, Breaks] {
            let _ = ask("http://down.test:80/", reply).await;
        }
        // The same host, in other letters and with a password.
        let error = ask("http://me:secret@Down.Test:80/x", 200.into()).await.unwrap_err();
        assert_matches!(error.policy(), PolicyError::Open(_), "{error}");
        assert!(error.retry_after().is_some() && error.inner().is_none());
        ask("http://down.test:81/", 200.into()).await.unwrap();
        ask("http://up.test:80/", 200.into()).await.unwrap();

        // The next request is a probe. If its caller goes away, another one takes its place.
        rt.sleep(seconds(5)).await;
        let _ = rt.spawn_named("worker", ask("http://down.test:80/", 200.into())).await;
        ask("http://down.test:80/", 200.into()).await.unwrap();
    });
}

/// A customer whose endpoint fails must not stop the webhooks of the others on the same host.
#[test]
fn the_key_of_the_breakers_can_be_chosen() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap().key_by(|request| request.uri.path().to_owned());
        let layer = with(layer, |settings| settings.retry = None);
        let registry = Registry::new();
        layer.watch(&registry, "webhooks").unwrap();
        for _ in 0..10 {
            let server = layer.layer(Server::new(&rt, &[Breaks]));
            server.send(request(Method::GET, "http://hooks.test/ada")).await.unwrap_err();
        }
        let client = layer.layer(Server::new(&rt, &[]));
        let error = client.send(request(Method::GET, "http://hooks.test/ada")).await.unwrap_err();
        assert_matches!(error.policy(), PolicyError::Open(_), "{error}");
        client.send(request(Method::GET, "http://hooks.test/bob")).await.unwrap();
        let text = registry.render();
        for (key, state) in [("/ada", "open"), ("/bob", "closed")] {
            let series = format!(
                "mtaio_breaker_state{{key=\"{key}\",name=\"webhooks\",state=\"{state}\"}} 1\n"
            );
            assert!(text.contains(&series), "{text}");
        }
    });
}

/// Authorities that nobody asks for are forgotten after 5 minutes, but not these.
#[test]
fn an_open_breaker_and_a_held_permit_are_kept() {
    Sim::run(0, |rt| async move {
        let breaker = BreakerSettings { window: 1, open_for: seconds(900), ..Default::default() };
        let settings = PolicySettings {
            deadline: None,
            retry: None,
            breaker: Some(breaker),
            timeout: None,
            ..PolicySettings::default()
        };
        let layer = ClientLayer::with_policy(&rt, move |rt, _| {
            let permit = ConcurrencyLimiter::new(rt, 1)?.max_waiting(0);
            Policy::builder(rt)
                .concurrency_limit(&permit)
                .settings(&settings, OnlyRetryable)?
                .build()
        });
        let layer = layer.unwrap();
        let ask = |uri: &str, reply: Reply| {
            let (service, request) =
                (layer.layer(Server::new(&rt, &[reply])), request(Method::GET, uri));
            async move { service.send(request).await }
        };
        ask("http://down.test/", Breaks).await.unwrap_err();
        let slow = rt.spawn(ask("http://slow.test/", Hangs));
        for _ in 0..160 {
            rt.sleep(seconds(5)).await;
            ask("http://up.test/", 200.into()).await.unwrap();
        }
        for uri in ["http://down.test/", "http://slow.test/"] {
            assert!(ask(uri, 200.into()).await.unwrap_err().policy().is_refused(), "{uri}");
        }
        drop(slow);
    });
}

#[test]
fn a_layer_shows_the_numbers_of_each_host() {
    Sim::run(0, |rt| async move {
        let (layer, registry) = (ClientLayer::new(&rt).unwrap(), Registry::new());
        layer.watch(&registry, "users").unwrap();
        let server = Server::new(&rt, &[503.into()]);
        assert_eq!(layer.wrap(server).send(get()).await.unwrap().status(), 200);
        let retries = "mtaio_policy_retries_total{key=\"a.test\",name=\"users\"} 1\n";
        assert!(registry.render().contains(retries), "{}", registry.render());
    });
}
