//! `DrainLayer`, in memory and behind axum's server. `mtaio-hyper` tests it behind its own server.

use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};

use axum::Router;
use axum::routing::get;
use http::{Method, Request, Response, Version};
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_http::server::DrainLayer;
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;
use tower::{Layer, ServiceExt, service_fn};

use crate::common::{Body, request, seconds, survives};

/// Returns the status and the `connection` header. The handler responds with the status in the path.
async fn ask(drain: &DrainLayer, request: Request<Body>) -> String {
    let handler = service_fn(async |request: Request<Body>| {
        let status = request.uri().path().trim_start_matches('/').parse().unwrap_or(404);
        let connection = if status == 101 { "upgrade" } else { "keep-alive" };
        let response = Response::builder().status::<u16>(status).header("connection", connection);
        Ok::<_, Infallible>(response.body(Body::default()).unwrap())
    });
    let response = drain.layer(handler).oneshot(request).await.unwrap();
    let connection = response.headers().get_all("connection").iter();
    let connection: String = connection.map(|value| value.to_str().unwrap()).collect();
    format!("{} {connection}", response.status().as_u16()).trim().to_owned()
}

#[test]
fn the_token_fails_readiness_and_ends_http1_connections() {
    Sim::run(0, async |rt| {
        let (h10, h1, h2) = (Version::HTTP_10, Version::HTTP_11, Version::HTTP_2);
        for (method, uri, version, before, after) in [
            (Method::GET, "/ready", h1, "200", "503 close"),
            (Method::HEAD, "/ready", h1, "200", "503 close"),
            (Method::OPTIONS, "/ready", h10, "200", "503 close"),
            (Method::GET, "/ready?from=balancer", h1, "200", "503 close"),
            (Method::GET, "http://shop/ready", h2, "200", "503"),
            (Method::POST, "/ready", h1, "404 keep-alive", "404 close"),
            (Method::DELETE, "/ready", h1, "404 keep-alive", "404 close"),
            (Method::GET, "/ready/", h1, "404 keep-alive", "404 close"),
            (Method::GET, "/api/ready", h1, "404 keep-alive", "404 close"),
            (Method::POST, "/201", h1, "201 keep-alive", "201 close"),
            (Method::POST, "/201", h2, "201 keep-alive", "201 keep-alive"),
            (Method::GET, "/101", h1, "101 upgrade", "101 upgrade"),
            (Method::CONNECT, "/200", h1, "200 keep-alive", "200 keep-alive"),
            (Method::CONNECT, "shop:443", h1, "404 keep-alive", "404 close"),
        ] {
            let stop = CancellationToken::new();
            let drain = DrainLayer::new(&rt, &stop, "/ready", seconds(5));
            for expected in [before, after] {
                let mut request = request(method.clone(), uri);
                *request.version_mut() = version;
                assert_eq!(ask(&drain, request).await, expected, "{method} {uri} {version:?}");
                stop.cancel();
            }
        }
    });
}

#[test]
fn a_request_that_began_before_the_signal_also_ends_its_connection() {
    Sim::run(0, async |rt| {
        let stop = CancellationToken::new();
        let drain = DrainLayer::new(&rt, &stop, "/ready", seconds(5));
        let router = Router::new().route("/", get(async move || stop.cancel())).layer(drain);
        let response = router.oneshot(request(Method::GET, "/")).await.unwrap();
        assert_eq!(response.headers()["connection"], "close");
    });
}

#[test]
fn a_path_that_no_request_could_have_is_rejected() {
    Sim::run(0, async |rt| {
        let stop = CancellationToken::new();
        for path in ["", "*", "ready", "/ready?full", "/ready#top", "/is ready", "http://a/ready"] {
            let new = AssertUnwindSafe(|| DrainLayer::new(&rt, &stop, path, seconds(5)));
            let message = catch_unwind(new).unwrap_err().downcast::<String>().unwrap();
            assert!(
                message.starts_with(&format!("invalid `path`: {path:?}, expected")),
                "{message}"
            );
            let error = DrainLayer::try_new(&rt, &stop, path, seconds(5)).unwrap_err();
            assert_eq!(error.to_string(), *message);
        }
    });
}

#[cfg(feature = "tracing")]
#[test]
fn the_delay_takes_at_most_half_of_the_time_and_then_warns() {
    use mtaio_test::log::{Recorder, set_subscriber};

    // The deadline is at nine tenths of the budget of 20 s.
    for (delay, waited, warned) in [(0, 0, None), (9, 9, None), (10, 9, Some("9s"))] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, async |rt| {
            let start = rt.now();
            let service = ResourceScope::new(&rt).run(async |scope| {
                scope.add_task("server", |stop| {
                    let close = DrainLayer::new(&rt, &stop, "/", seconds(delay)).delayed_token();
                    async move {
                        close.cancelled().await;
                        assert_eq!(close.deadline(), Some(start + seconds(78)));
                    }
                });
                scope.serve_until(rt.sleep(seconds(60)), seconds(20)).await;
            });
            service.await.into_value().unwrap();
            assert_eq!(rt.now() - start, seconds(60 + waited));
        });
        let events = log.events();
        let warnings = Vec::from_iter(events.iter().map(|event| event.field("allowed").unwrap()));
        assert_eq!(warnings, warned.as_slice());
    }
}

/// The simulator fails if the token's task outlives the scenario.
#[test]
fn a_delayed_token_waits_for_the_signal_and_leaves_no_task_behind() {
    survives(async |rt| {
        let stop = CancellationToken::new();
        let drain = DrainLayer::new(&rt, &stop, "/ready", seconds(5));
        drop(DrainLayer::new(&rt, &CancellationToken::new(), "/", seconds(5)).delayed_token());
        let close = drain.delayed_token();
        let waiting = rt.spawn_named("worker", drain.delayed());
        rt.sleep(seconds(60)).await;
        assert!(!close.is_cancelled());

        let start = rt.now();
        stop.cancel();
        close.cancelled().await;
        assert!(rt.now() - start >= seconds(5) && close.deadline().is_none());
        assert!(!waiting.await.is_err_and(|error| error.is_panicked()));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn axum_serves_during_the_delay_and_finishes_its_last_request() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let [signal, checked, entered, resume] = [(); 4].map(|()| CancellationToken::new());
    let (enter, resumed) = (entered.clone(), resume.clone());
    let slow = async move || {
        enter.cancel();
        resumed.cancelled().await;
        "done"
    };
    let router = Router::new().route("/slow", get(slow));

    let service = ResourceScope::new(&rt).run(async |scope| {
        scope.add_task("server", |stop| {
            let drain = DrainLayer::new(&rt, &stop, "/ready", seconds(1) / 10);
            // An overloaded machine may need longer than the delay for the checks.
            let close = futures::future::join(drain.delayed(), checked.cancelled());
            axum::serve(listener, router.layer(drain)).with_graceful_shutdown(async {
                close.await;
            })
        });
        scope.serve_until(signal.cancelled(), seconds(600)).await;
    });
    let clients = async {
        let _guards = [&signal, &checked, &resume].map(|token| token.clone().drop_guard());
        let client = reqwest::Client::builder().no_proxy().build()?;
        let url = format!("http://{address}/ready?from=balancer");
        let ready = client.head(&url).send().await?;
        assert_eq!((ready.status().as_u16(), ready.headers().get("connection")), (200, None));

        let slow = tokio::spawn(client.get(format!("http://{address}/slow")).send());
        entered.cancelled().await;
        signal.cancel();
        while client.get(&url).send().await?.status() != 503 {}
        assert_eq!(client.head(&url).send().await?.headers()["connection"], "close");

        checked.cancel();
        while tokio::net::TcpStream::connect(address).await.is_ok() {
            rt.sleep(seconds(1) / 50).await;
        }
        resume.cancel();
        assert_eq!(slow.await??.text().await?, "done");
        anyhow::Ok(())
    };

    let (outcome, clients) = futures::future::join(service, clients).await;
    outcome.into_value()?;
    clients
}
