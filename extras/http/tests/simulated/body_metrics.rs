//! A `MetricsLayer` that counts a request when its body ends.

use std::future::pending;
use std::io;
use std::sync::Arc;

use http::Response;
use http_body_util::BodyExt;
use mtaio::RuntimeExt;
use mtaio::monitor::Registry;
use mtaio::time::timeout;
use mtaio_http::server::MetricsLayer;
use mtaio_sim::Sim;
use tower::{Layer, ServiceExt, service_fn};

use crate::bodies::{respond, to};
use crate::common::{Body, seconds};

fn covering(rt: &Sim, registry: &Registry) -> MetricsLayer {
    MetricsLayer::new(rt, registry, |_| "/chat").unwrap().cover_bodies(registry).unwrap()
}

/// The sum of the metric's series whose labels contain `label`.
pub fn value(registry: &Registry, metric: &str, label: &str) -> f64 {
    let text = registry.render();
    let series = text.lines().filter_map(|line| line.strip_prefix(metric));
    let series = series.filter(|rest| rest.starts_with(['{', ' ']) && rest.contains(label));
    series.map(|rest| rest.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

pub fn requests(registry: &Registry, status: &str) -> f64 {
    value(registry, "http_server_requests_total", status)
}

/// The requests and the bodies.
fn in_flight(registry: &Registry) -> [f64; 2] {
    ["http_server_requests_in_flight", "http_server_bodies_in_flight"]
        .map(|metric| value(registry, metric, ""))
}

#[test]
fn a_request_counts_once_by_how_its_body_ends() {
    for (host, status, error_type) in [
        ("whole", "200", ""),
        ("stalls", "200", ""),
        ("breaks", "error", "_OTHER"),
        ("panics", "error", "_OTHER"),
        ("unavailable", "503", "503"),
    ] {
        Sim::run(0, async |rt| {
            let (own, standard) = (Registry::new(), Registry::new());
            let opentelemetry = MetricsLayer::opentelemetry(&rt, &standard, |_| "/chat").unwrap();
            for layer in [covering(&rt, &own), opentelemetry.cover_bodies(&standard).unwrap()] {
                let response = layer.layer(service_fn(respond)).oneshot(to(host)).await.unwrap();
                let reading = rt.spawn(response.into_body().collect());
                let _ = timeout(&rt, seconds(1), reading).await;
                rt.sleep(seconds(1)).await;
            }

            assert_eq!([requests(&own, ""), requests(&own, status)], [1.0; 2], "{host}");
            assert_eq!(in_flight(&own), [0.0; 2], "{host}");
            let label = format!("error_type=\"{error_type}\"");
            let count = value(&standard, "http_server_request_duration_seconds_count", &label);
            assert_eq!(count, 1.0, "{host}: {}", standard.render());
        });
    }
}

#[test]
fn latency_and_requests_in_flight_end_at_the_head_and_the_body_has_its_own() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let rt = &rt;
        let slow = service_fn(|request| async move {
            rt.sleep(seconds(1)).await;
            respond(request).await
        });
        let mut head = Box::pin(covering(rt, &registry).layer(slow).oneshot(to("breaks")));
        assert!(timeout(rt, seconds(1) / 2, head.as_mut()).await.is_err());
        assert_eq!(in_flight(&registry), [1.0, 0.0]);

        let body = head.await.unwrap().into_body();
        rt.sleep(seconds(60)).await;
        assert_eq!((in_flight(&registry), requests(&registry, "")), ([0.0, 1.0], 0.0));

        assert_eq!(body.collect().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        let sums = ["http_server_request_seconds_sum", "http_server_body_seconds_sum"];
        assert_eq!(sums.map(|metric| value(&registry, metric, "/chat")), [1.0, 60.0]);
    });
}

#[test]
fn a_request_without_a_body_to_wait_for_counts_immediately() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let layer = covering(&rt, &registry);

        let empty = service_fn(async |_| Response::builder().status(204).body(Body::default()));
        let _kept = layer.layer(empty).oneshot(to("a")).await.unwrap();
        let fails = service_fn(async |_| Err::<Response<Body>, _>("down"));
        assert!(layer.layer(fails).oneshot(to("a")).await.is_err());
        let hangs = service_fn(|_| pending::<io::Result<Response<Body>>>());
        assert!(timeout(&rt, seconds(1), layer.layer(hangs).oneshot(to("a"))).await.is_err());

        assert_eq!(["204", "error", "dropped"].map(|it| requests(&registry, it)), [1.0; 3]);
        assert_eq!(in_flight(&registry), [0.0; 2]);
        assert_eq!(value(&registry, "http_server_body_seconds_count", ""), 1.0);
    });
}

#[test]
fn a_plain_clone_still_counts_at_the_head() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let plain = MetricsLayer::new(&rt, &registry, |_| "/events").unwrap();
        let _covering = plain.clone().cover_bodies(&registry).unwrap();

        let _open = plain.layer(service_fn(respond)).oneshot(to("stalls")).await.unwrap();
        assert_eq!((requests(&registry, "200"), in_flight(&registry)), (1.0, [0.0; 2]));
    });
}

#[test]
fn a_layer_does_not_keep_its_registry_alive() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let watched = Arc::new(mtaio::limit::ConcurrencyLimiter::new(&rt, 1).unwrap());
        let collected = Arc::clone(&watched);
        registry.watch("streams", move || collected.stats()).unwrap();
        let _layer = covering(&rt, &registry);

        drop(registry);
        assert_eq!(Arc::strong_count(&watched), 1, "the registry's collector should be dropped");
    });
}

#[test]
fn a_name_that_is_taken_is_an_error() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        registry.gauge("http_server_body_seconds", "Another metric.").unwrap();
        let layer = MetricsLayer::new(&rt, &registry, |_| "/chat").unwrap();
        let error = layer.cover_bodies(&registry).unwrap_err();
        assert!(error.to_string().contains("http_server_body_seconds"), "{error}");
    });
}
