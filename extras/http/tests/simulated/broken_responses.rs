//! How a `MetricsLayer` counts a body that breaks, and a handler that panics.

use std::future::ready;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use http::{Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use mtaio::monitor::{Monitor, Page, Registry};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::server::MetricsLayer;
use mtaio_sim::Sim;
use mtaio_test::in_virtual_time;
use tower::{Layer, Service, ServiceExt, service_fn};

use crate::bodies::{respond, to};
use crate::body_metrics::{requests, value};
use crate::common::{Body, seconds};

/// The broken bodies of the route, under each naming.
fn breaks(registry: &Registry) -> [f64; 2] {
    [
        value(registry, "http_server_broken_bodies_total", "{route=\"/chat\"}"),
        value(registry, "http_server_broken_responses_total", "{http_route=\"/chat\"}"),
    ]
}

fn both_namings(rt: &impl Runtime, registry: &Registry) -> [MetricsLayer; 2] {
    [
        MetricsLayer::new(rt, registry, |_| "/chat").unwrap(),
        MetricsLayer::opentelemetry(rt, registry, |_| "/chat").unwrap(),
    ]
}

async fn a_body_counts_as_broken_only_if_it_fails<R: Runtime>(rt: R) {
    for (host, expected) in [
        ("whole", 0.0),
        ("stalls", 0.0),
        ("not-found", 0.0),
        ("breaks", 1.0),
        ("panics", 1.0),
        ("unavailable", 1.0),
    ] {
        let registry = Registry::new();
        for layer in both_namings(&rt, &registry) {
            let response = layer.layer(service_fn(respond)).oneshot(to(host)).await.unwrap();
            assert_eq!(requests(&registry, "200"), 1.0, "a request should count at its head");

            let reading = rt.spawn(response.into_body().collect());
            let _ = timeout(&rt, seconds(1), reading).await;
            rt.sleep(seconds(1)).await;
        }

        assert_eq!(breaks(&registry), [expected; 2], "{host}");
        assert_eq!(requests(&registry, ""), 1.0, "{host}");
    }
}

async fn a_handler_that_panics_is_an_error<R: Runtime>(rt: R) {
    fn fail() -> io::Result<Response<Body>> {
        resume_unwind(Box::new("the handler panics"))
    }

    let registry = Registry::new();
    for layer in both_namings(&rt, &registry) {
        let clock = rt.clone();
        let late = layer.layer(service_fn(move |_| {
            let pause = clock.sleep(seconds(1));
            async {
                pause.await;
                fail()
            }
        }));
        assert!(rt.spawn(late.oneshot(to("a"))).await.is_err());

        let mut early = layer.layer(service_fn(|_| ready(fail())));
        assert!(catch_unwind(AssertUnwindSafe(|| early.call(to("a")))).is_err());
    }

    assert_eq!([requests(&registry, ""), requests(&registry, "error")], [2.0; 2]);
    assert_eq!(value(&registry, "http_server_request_duration_seconds_count", "_OTHER\",h"), 2.0);
    assert_eq!(value(&registry, "http_server_requests_in_flight", ""), 0.0);
}

in_virtual_time!(a_body_counts_as_broken_only_if_it_fails, a_handler_that_panics_is_an_error);

#[test]
fn a_request_is_at_most_one_failure() {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let [layer, _] = both_namings(&rt, &registry);

        let bad_gateway = service_fn(respond).map_response(|mut response: Response<_>| {
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            response
        });
        let response = layer.layer(bad_gateway).oneshot(to("breaks")).await.unwrap();
        response.into_body().collect().await.unwrap_err();

        let covering = layer.cover_bodies(&registry).unwrap();
        let response = covering.layer(service_fn(respond)).oneshot(to("breaks")).await.unwrap();
        response.into_body().collect().await.unwrap_err();

        assert_eq!([requests(&registry, "502"), requests(&registry, "error")], [1.0; 2]);
        assert_eq!(breaks(&registry), [0.0; 2]);
    });
}

#[test]
fn a_body_keeps_its_size_end_trailers_and_error() {
    Sim::run(0, async |rt| {
        let [layer, _] = both_namings(&rt, &Registry::new());

        let hello = service_fn(async |_| Response::builder().body(Body::from("hello")));
        let mut body = layer.layer(hello).oneshot(to("a")).await.unwrap().into_body();
        assert_eq!((body.size_hint().exact(), body.is_end_stream()), (Some(5), false));
        body.frame().await.unwrap().unwrap();
        assert_eq!((body.size_hint().exact(), body.is_end_stream()), (Some(0), true));

        let read = async |host| {
            let response = layer.layer(service_fn(respond)).oneshot(to(host)).await.unwrap();
            response.into_body().collect().await
        };
        assert_eq!(read("unavailable").await.unwrap().trailers().unwrap()["grpc-status"], "14");
        assert_eq!(read("breaks").await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    });
}

#[test]
fn bodies_that_keep_breaking_are_a_symptom_under_both_namings() {
    for (host, expected) in [("whole", 0), ("stalls", 0), ("breaks", 2)] {
        Sim::run(0, async |rt| {
            let registry = Registry::new();
            let layers = both_namings(&rt, &registry);
            let monitor = Monitor::builder(&rt).registry(&registry).without_system();
            let monitor = monitor.start().unwrap();

            for layer in layers.iter().cycle().take(100) {
                let response = layer.layer(service_fn(respond)).oneshot(to(host)).await.unwrap();
                let _ = timeout(&rt, seconds(1), response.into_body().collect()).await;
                rt.sleep(seconds(3)).await;
            }

            let page = Page::new(&rt, "shop", &registry).monitor(&monitor).json();
            assert_eq!(page.matches("keeps failing requests").count(), expected, "{host}");
        });
    }
}
