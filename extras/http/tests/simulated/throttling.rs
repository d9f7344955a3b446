//! Whom an upstream's 429 delays.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use http::{Request, Response};
use mtaio::RuntimeExt;
use mtaio::policy::Endpoints;
use mtaio_http::ClientLayer;
use mtaio_http::client::BaseUrl;
use mtaio_sim::{Explore, Sim};
use tower::service_fn;

use crate::common::{Body, ms, seconds};

fn upstreams(rt: &Sim, urls: &[&str]) -> Endpoints<BaseUrl> {
    Endpoints::in_order(urls.iter().map(|url| url.parse().unwrap())).build(rt).unwrap()
}

fn get(path: &str) -> Request<Body> {
    Request::get(path).body(Body::default()).unwrap()
}

/// The tenant `/ada` has exceeded its quota.
fn respond(request: &Request<Body>) -> http::Result<Response<Body>> {
    let response = match request.uri().path() {
        "/ada" => Response::builder().status(429).header("retry-after", 1_800),
        _ => Response::builder(),
    };
    response.body("content".into())
}

#[test]
fn one_tenants_quota_does_not_delay_the_others() {
    for urls in [&["http://a.test"][..], &["http://a.test", "http://b.test"]] {
        Sim::explore(Explore::new().seeds(0..10), |rt| async move {
            let layer = ClientLayer::new(&rt).unwrap().upstream_endpoints(&upstreams(&rt, urls));
            let client = layer.wrap(service_fn(|request| ready(respond(&request))));

            for _ in 0..50 {
                assert_eq!(client.send(get("/ada")).await.unwrap().status(), 429);
                assert_eq!(client.send(get("/bob")).await.unwrap().status(), 200);
                rt.sleep(ms(100)).await;
            }
        });
    }
}

/// The standby serves nobody, but only because the first host serves the others.
#[test]
fn one_tenants_failovers_do_not_pause_a_standby() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let hosts = upstreams(&rt, &["http://a.test", "http://b.test"]);
        let layer = ClientLayer::new(&rt).unwrap().upstream_endpoints(&hosts);
        let client = layer.wrap(service_fn(|request| ready(respond(&request))));

        for _ in 0..10 {
            assert_eq!(client.send(get("/ada")).await.unwrap().status(), 429);
            assert_eq!(client.send(get("/bob")).await.unwrap().status(), 200);
            rt.sleep(seconds(2)).await;
        }

        let hosts = hosts.stats().endpoints;
        assert_eq!(hosts[1].throttled, 10);
        assert!(hosts.iter().all(|host| host.paused_for.is_none()), "{hosts:?}");
    });
}

/// "Services that call services" sets `max_pause` for this reason.
#[test]
fn a_short_max_pause_keeps_the_load_spread_after_a_single_429() {
    for (max_pause, expected) in [(seconds(60), 1), (ms(1), 4)] {
        Sim::run(0, |rt| async move {
            let urls = ["a", "b", "c", "d"].map(|name| format!("http://{name}.test"));
            let hosts = Endpoints::least_busy(urls.map(|url| url.parse::<BaseUrl>().unwrap()));
            let hosts = hosts.max_pause(max_pause).build(&rt).unwrap();
            let layer = ClientLayer::new(&rt).unwrap().upstream_endpoints(&hosts);
            let client = layer.wrap(service_fn(|request| ready(respond(&request))));

            assert_eq!(client.send(get("/ada")).await.unwrap().status(), 429);
            rt.sleep(seconds(2)).await;
            for _ in 0..100 {
                assert_eq!(client.send(get("/bob")).await.unwrap().status(), 200);
            }

            let hosts = hosts.stats().endpoints;
            assert_eq!(hosts.iter().filter(|host| host.attempts > 1).count(), expected);
        });
    }
}

#[test]
fn a_stream_that_has_begun_shows_that_its_host_serves_others() {
    Sim::run(0, |rt| async move {
        let layer = ClientLayer::new(&rt).unwrap().upstreams(["http://a.test"]).unwrap();
        let http = service_fn(|request| ready(respond(&request)));
        let client = layer.cover_bodies(None).unwrap().wrap(http);

        let mut streams = Vec::new();
        for _ in 0..50 {
            assert_eq!(client.send(get("/ada")).await.unwrap().status(), 429);
            streams.push(client.send(get("/bob")).await.unwrap());
            rt.sleep(ms(100)).await;
        }
        assert!(streams.iter().all(|response| response.status() == 200));
    });
}

#[test]
fn a_host_that_serves_nobody_for_a_second_is_paused_and_returns() {
    Sim::run(0, |rt| async move {
        let received = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&received);
        let http = service_fn(move |request| {
            counter.fetch_add(1, Ordering::Relaxed);
            ready(respond(&request))
        });
        let hosts = upstreams(&rt, &["http://a.test"]);
        let client = ClientLayer::new(&rt).unwrap().upstream_endpoints(&hosts).wrap(http);

        for _ in 0..50 {
            let _throttled = client.send(get("/ada")).await;
            rt.sleep(ms(100)).await;
        }
        assert_eq!(received.load(Ordering::Relaxed), 11);
        assert!(hosts.stats().endpoints[0].paused_for.is_some());

        rt.sleep(seconds(60)).await;
        for (path, status) in [("/bob", 200), ("/ada", 429), ("/bob", 200)] {
            assert_eq!(client.send(get(path)).await.unwrap().status(), status);
        }
    });
}
