//! Permits and failure counts that last until the response body ends.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, Full};
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{CircuitBreaker, Endpoints, Policy};
use mtaio::time::Elapsed;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_http::client::{BaseUrl, Failure};
use mtaio_http::server::{LimitLayer, RejectLayer, RejectionText};
use mtaio_http::{ClientLayer, CoveredBody};
use mtaio_sim::Sim;
use tower::{Layer, ServiceBuilder, ServiceExt, service_fn};

use crate::common::{Body, ms, request, seconds, survives};

#[derive(Clone, Copy, Debug)]
enum Step {
    Panic,
    Data,
    Break,
    Stall,
    /// Trailers with this gRPC code.
    Grpc(&'static str),
    /// Trailers with `RESOURCE_EXHAUSTED` and this pushback.
    Pushback(&'static str),
}

/// A body of unknown length that follows its steps.
#[derive(Debug, Default)]
pub struct Scripted(VecDeque<Step>);

impl http_body::Body for Scripted {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if matches!(self.0.front(), Some(Step::Stall)) {
            return Poll::Pending;
        }
        Poll::Ready(self.0.pop_front().map(|step| match step {
            Step::Panic => panic!("the body panicked"),
            Step::Data => Ok(Frame::data("data".into())),
            Step::Grpc(code) => {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", code.parse().unwrap());
                Ok(Frame::trailers(trailers))
            }
            Step::Pushback(millis) => {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", "8".parse().unwrap());
                trailers.insert("grpc-retry-pushback-ms", millis.parse().unwrap());
                Ok(Frame::trailers(trailers))
            }
            Step::Break | Step::Stall => Err(io::ErrorKind::ConnectionReset.into()),
        }))
    }
}

/// Responds with some data, and then does what the host's name says.
pub async fn respond(request: Request<Body>) -> io::Result<Response<Scripted>> {
    let last = match request.uri().host() {
        Some("breaks") => Step::Break,
        Some("stalls") => Step::Stall,
        Some("panics") => Step::Panic,
        Some("unavailable") => Step::Grpc("14"),
        Some("not-found") => Step::Grpc("5"),
        Some("busy") => Step::Pushback("20000"),
        Some("no-retry") => Step::Pushback("-1"),
        _ => Step::Data,
    };
    Ok(Response::new(Scripted([Step::Data, last].into())))
}

pub fn to(host: &str) -> Request<Body> {
    request(Method::GET, &format!("http://{host}/"))
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Reads a body to its end without dropping it, and returns its error.
async fn read(body: &mut CoveredBody<Scripted>) -> Option<BoxError> {
    let error = (&mut *body).collect().await.err();
    assert!(body.frame().await.is_none() && body.is_end_stream());
    error
}

fn guarded(rt: &Sim) -> (ClientLayer, ConcurrencyLimiter, CircuitBreaker) {
    let permits = ConcurrencyLimiter::new(rt, 1).unwrap();
    let breaker = CircuitBreaker::builder(rt).build().unwrap();
    let shared = (permits.clone(), breaker.clone());
    let layer = ClientLayer::with_policy(rt, move |rt, _| {
        let policy = Policy::builder(rt).breaker_with(&shared.1, Failure::is_outage);
        policy.concurrency_limit(&shared.0).timeout(seconds(1)).build()
    });
    (layer.unwrap(), permits, breaker)
}

#[test]
fn a_client_holds_its_permit_and_judges_the_host_when_the_body_ends() {
    Sim::run(0, async |rt| {
        for (host, method, failures) in [
            ("whole", Method::GET, 0),
            ("not-found", Method::POST, 0),
            ("breaks", Method::GET, 1),
            ("breaks", Method::PUT, 1),
            ("stalls", Method::GET, 1),
            ("unavailable", Method::POST, 1),
        ] {
            let (layer, permits, breaker) = guarded(&rt);
            let client = layer.cover_bodies(seconds(5)).unwrap().wrap(service_fn(respond));
            let response = client.send(request(method, &format!("http://{host}/"))).await;
            let mut body = response.unwrap().into_body();
            rt.sleep(seconds(60)).await;
            assert_eq!((permits.stats().in_use, breaker.stats().calls), (1, 1));

            let (began, error) = (rt.now(), read(&mut body).await);
            match host {
                "breaks" => assert!(error.unwrap().is::<io::Error>()),
                "stalls" => {
                    assert!(error.unwrap().is::<Elapsed>());
                    assert_eq!(rt.now() - began, seconds(5));
                }
                _ => assert!(error.is_none()),
            }
            let stats = breaker.stats();
            assert_eq!((permits.stats().in_use, stats.calls, stats.failures), (0, 1, failures));
        }
    });
}

#[test]
fn a_permit_ends_at_the_head_without_the_setting_and_with_the_last_byte_of_a_known_length() {
    Sim::run(0, async |rt| {
        let (layer, permits, _) = guarded(&rt);
        let _open = layer.wrap(service_fn(respond)).send(to("stalls")).await.unwrap();
        assert_eq!(permits.stats().in_use, 0);

        let echo = service_fn(async |request: Request<Body>| {
            io::Result::Ok(Response::new(request.into_body()))
        });
        let client = layer.cover_bodies(None).unwrap().wrap(echo);
        let _empty = client.send(to("a").map(|_| Full::default())).await.unwrap();
        assert_eq!(permits.stats().in_use, 0);
        let mut body = client.send(to("a")).await.unwrap().into_body();
        assert_eq!((permits.stats().in_use, body.size_hint().exact()), (1, Some(7)));
        body.frame().await.unwrap().unwrap();
        assert_eq!(permits.stats().in_use, 0);
    });
}

#[test]
fn broken_bodies_open_the_default_breaker_and_eject_an_upstream() {
    Sim::run(0, async |rt| {
        let layer = ClientLayer::new(&rt).unwrap().cover_bodies(None).unwrap();
        let client = layer.wrap(service_fn(respond));
        for _ in 0..10 {
            read(client.send(to("breaks")).await.unwrap().body_mut()).await.unwrap();
        }
        assert!(client.send(to("breaks")).await.unwrap_err().policy().is_refused());

        let urls = ["http://breaks", "http://whole"].map(|url| url.parse::<BaseUrl>().unwrap());
        let endpoints = Endpoints::in_order(urls).build(&rt).unwrap();
        let client = layer.upstream_endpoints(&endpoints).wrap(service_fn(respond));
        let mut broken = 0;
        for method in [Method::GET, Method::POST].iter().cycle().take(20) {
            let mut response = client.send(request(method.clone(), "/")).await.unwrap();
            assert_eq!(endpoints.stats().endpoints.iter().map(|one| one.in_flight).sum::<u64>(), 1);
            broken += u32::from(read(response.body_mut()).await.is_some());
        }
        assert_eq!((broken, endpoints.stats().endpoints[0].is_ejected), (5, true));
    });
}

#[test]
fn an_upstream_whose_bodies_or_trailers_fail_late_stays_ejected_with_long_probes() {
    for host in ["breaks", "unavailable"] {
        let failures = |probes_streams: bool| {
            Sim::run(0, async |rt| {
                let urls = [host, "whole"].map(|host| format!("http://{host}").parse().unwrap());
                let mut endpoints = Endpoints::<BaseUrl>::in_order(urls);
                if probes_streams {
                    endpoints = endpoints.probe_streams_for(seconds(150));
                }
                let endpoints = endpoints.build(&rt).unwrap();
                let layer = ClientLayer::new(&rt).unwrap().cover_bodies(None).unwrap();
                let client = layer.upstream_endpoints(&endpoints).wrap(service_fn(respond));

                // A request starts every 5 s, and its body ends after 70 s.
                let mut open = VecDeque::new();
                for _ in 0..720 {
                    open.push_back(client.send(request(Method::POST, "/")).await.unwrap());
                    if open.len() > 14 {
                        read(open.pop_front().unwrap().body_mut()).await;
                    }
                    rt.sleep(seconds(5)).await;
                }
                endpoints.stats().endpoints[0].failures
            })
        };
        let (with, without) = (failures(true), failures(false));
        assert!(with < 72 && without > 360, "{host}: {with} and {without} of 720 failed");
    }
}

#[test]
fn a_pushback_in_the_trailers_pauses_the_endpoint() {
    Sim::run(0, async |rt| {
        for (url, pause) in [("http://busy", Some(seconds(20))), ("http://no-retry", None)] {
            let endpoints =
                Endpoints::in_order([url.parse::<BaseUrl>().unwrap()]).build(&rt).unwrap();
            let layer = ClientLayer::new(&rt).unwrap().cover_bodies(None).unwrap();
            let client = layer.upstream_endpoints(&endpoints).wrap(service_fn(respond));

            read(client.send(request(Method::POST, "/")).await.unwrap().body_mut()).await;
            let stats = &endpoints.stats().endpoints[0];
            assert_eq!((stats.paused_for, stats.failures), (pause, 0));
        }
    });
}

#[test]
fn a_few_503s_among_long_bodies_leave_the_breaker_closed() {
    Sim::run(0, async |rt| {
        let layer = ClientLayer::new(&rt).unwrap().cover_bodies(None).unwrap();
        let client = layer.wrap(service_fn(async |request: Request<Body>| {
            let status = if request.uri().path() == "/busy" { 503 } else { 200 };
            Response::builder().status(status).body(Scripted([Step::Data].into()))
        }));

        // 20 requests start per second, and each body stays open for 30 s.
        let mut open = VecDeque::new();
        let mut refused = 0;
        for number in 0..1_000 {
            let url = if number % 20 == 0 { "http://a/busy" } else { "http://a/" };
            let response = client.send(request(Method::POST, url)).await;
            refused += u32::from(response.as_ref().is_err_and(|error| error.policy().is_refused()));
            open.push_back(response.ok());
            if open.len() > 600 {
                open.pop_front();
            }
            rt.sleep(ms(50)).await;
        }
        assert_eq!(refused, 0);
    });
}

#[test]
fn a_cancelled_download_leaks_no_permit() {
    survives(|rt| async move {
        let (layer, permits, _) = guarded(&rt);
        let client = layer.cover_bodies(ms(50)).unwrap().wrap(service_fn(respond));
        let first = client.send(to("whole")).await.unwrap();
        let worker = rt.spawn_named("worker", async move {
            read(client.send(to("stalls")).await.unwrap().body_mut()).await;
        });
        rt.sleep(ms(5)).await;
        drop(first);
        assert!(!worker.await.is_err_and(|error| error.is_panicked()));
        assert_eq!((permits.stats().in_use, permits.stats().waiting), (0, 0));
    });
}

#[test]
fn an_idle_timeout_must_be_in_range() {
    Sim::run(0, async |rt| {
        for limit in [ms(0), seconds(u64::MAX)] {
            let error = ClientLayer::new(&rt).unwrap().cover_bodies(limit).unwrap_err();
            assert_eq!(error.field(), "idle_timeout");
        }
    });
}

#[test]
fn a_server_counts_a_request_until_its_body_ends_fails_or_is_dropped() {
    Sim::run(0, async |rt| {
        let limit = LimitLayer::concurrency(&rt, 1, |_| ()).unwrap().cover_bodies();
        let server = limit.layer(service_fn(respond));
        let mut ended = Vec::new();
        for host in ["whole", "breaks", "stalls", "whole"] {
            let mut response = server.clone().oneshot(to(host)).await.unwrap();
            assert_eq!(response.status(), 200);
            assert_eq!(server.clone().oneshot(to(host)).await.unwrap().status(), 429);
            if host != "stalls" {
                assert_eq!(read(response.body_mut()).await.is_some(), host == "breaks");
                ended.push(response);
            }
        }
    });
}

#[test]
fn the_other_server_layers_accept_a_covered_body() {
    Sim::run(0, async |rt| {
        let server = ServiceBuilder::new()
            .layer(RejectionText)
            .layer(RejectLayer::new())
            .layer(Policy::builder(&rt).timeout(seconds(1)).build().unwrap().layer_once())
            .layer(LimitLayer::concurrency(&rt, 1, |_| ()).unwrap().cover_bodies())
            .service_fn(async |_| io::Result::Ok(Response::new(String::from("hello"))));
        let _open = server.clone().oneshot(to("a")).await.unwrap();
        // `boxed` requires a body that is `Send` and `Sync`.
        let body = server.oneshot(to("a")).await.unwrap().into_body().boxed();
        assert_eq!(body.collect().await.unwrap().to_bytes(), "Too Many Requests");
    });
}

#[test]
fn a_response_that_cannot_have_a_body_holds_no_permit() {
    Sim::run(0, async |rt| {
        for (method, status) in [(Method::HEAD, 200), (Method::GET, 204), (Method::GET, 304)] {
            let (layer, permits, breaker) = guarded(&rt);
            // Like a body that wraps a stream, this one doesn't know that it is empty.
            let empty = service_fn(move |_| async move {
                Response::builder().status(status).body(Scripted::default())
            });
            let client = layer.cover_bodies(None).unwrap().wrap(empty);
            let _kept = client.send(request(method, "http://a/")).await.unwrap();
            assert_eq!((permits.stats().in_use, breaker.stats().calls), (0, 1), "{status}");
        }
    });
}

#[test]
fn open_bodies_keep_their_limits_however_long_they_last() {
    Sim::run(0, async |rt| {
        let by_host = |head: &http::request::Parts| head.uri.host().map(str::to_owned);
        let limit = LimitLayer::concurrency(&rt, 1, by_host).unwrap().cover_bodies();
        let server = limit.layer(service_fn(respond));
        let layer = ClientLayer::with_policy(&rt, |rt, _| {
            let permits = ConcurrencyLimiter::new(rt, 1)?.max_waiting(0);
            Policy::builder(rt).concurrency_limit(&permits).build()
        });
        let client = layer.unwrap().cover_bodies(None).unwrap().wrap(service_fn(respond));
        let _served = server.clone().oneshot(to("stalls")).await.unwrap();
        let _received = client.send(to("stalls")).await.unwrap();
        // New keys evict the idle ones.
        for host in (0..100).map(|number| format!("host-{number}")) {
            rt.sleep(seconds(3_600)).await;
            server.clone().oneshot(to(&host)).await.unwrap();
            client.send(to(&host)).await.unwrap();
        }
        assert_eq!(server.oneshot(to("stalls")).await.unwrap().status(), 429);
        assert!(client.send(to("stalls")).await.unwrap_err().policy().is_refused());
    });
}

#[test]
fn send_can_be_called_by_its_path() {
    Sim::run(0, async |rt| {
        let client = ClientLayer::new(&rt).unwrap().wrap(service_fn(respond));
        let response = mtaio_http::ClientService::send(&client, to("whole")).await;
        assert_eq!(response.unwrap().status(), 200);
    });
}
