//! Requests with an `Idempotency-Key`, in the simulator: each runs once, whatever its client, its handler and the
//! node do.

mod handlers;
mod nodes;
mod pressure;
mod records;
mod replays;
#[cfg(feature = "axum")]
mod routers;
#[cfg(feature = "tracing")]
mod warnings;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use crate::common::{Body, ms, survives};
use axum::Router;
use axum::extract::OriginalUri;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt;
use mtaio::cache::{CacheNode, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio::{Runtime, RuntimeExt};
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{IdempotencyBody, IdempotencyLayer, RejectionText};
use mtaio_sim::Sim;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceBuilder, ServiceExt, service_fn};

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A request of `ada` with a key.
fn post(key: &str, body: &'static str) -> Request<Body> {
    Request::post("/orders")
        .header("idempotency-key", key)
        .header("user", "ada")
        .body(body.into())
        .unwrap()
}

fn user(request: &Parts) -> Option<String> {
    Some(request.headers.get("user")?.to_str().ok()?.to_owned())
}

type Answer = Response<IdempotencyBody<Body>>;

/// Counts the orders and takes 100 ms for each. The body says how it ends: with a status, an error or a panic.
#[derive(Clone)]
struct Orders {
    rt: Sim,
    count: Arc<AtomicU32>,
}

impl Orders {
    fn new(rt: &Sim) -> Self {
        Self { rt: rt.clone(), count: Arc::default() }
    }

    fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    async fn order(self, request: Request<Body>) -> io::Result<Response<Body>> {
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let pause = if body == "slow" { seconds(300) } else { ms(100) };
        self.rt.sleep(pause).await;
        let status = match &*body {
            b"error" => return Err(io::Error::other("broken")),
            b"panic" => panic!("on purpose"),
            body => std::str::from_utf8(body).unwrap().parse().unwrap_or(201),
        };
        let text = if body == "large" { "x".repeat(5_000) } else { format!("order {count}") };
        let response = Response::builder().status(status).header("location", format!("/{count}"));
        Ok(response.body(text.into()).unwrap())
    }

    fn under(
        &self,
        layer: &IdempotencyLayer,
    ) -> BoxCloneSyncService<Request<Body>, Answer, io::Error> {
        let orders = self.clone();
        let service = service_fn(move |request| orders.clone().order(request));
        let service =
            ServiceBuilder::new().layer(RejectionText).layer(layer.clone()).service(service);
        BoxCloneSyncService::new(service)
    }
}

/// The status, `location` and body of the response.
async fn ask<S, B>(service: &S, request: Request<Body>) -> String
where
    S: Service<Request<Body>, Response = Response<B>, Error = io::Error> + Clone,
    B: http_body::Body<Data = Bytes, Error: std::fmt::Debug>,
{
    let response = match service.clone().oneshot(request).await {
        Ok(response) => response,
        Err(error) => return error.to_string(),
    };
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let body = std::str::from_utf8(&body).unwrap();
    match headers.get("location") {
        Some(location) => format!("{status} {} {body}", location.to_str().unwrap()),
        None => format!("{status}"),
    }
}

fn layer(rt: &Sim) -> IdempotencyLayer {
    IdempotencyLayer::new(rt, MemoryNode::new(rt, 1 << 20).unwrap(), user)
}

#[test]
fn a_duplicate_gets_the_first_response() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt));
        let change = |change: fn(&mut Request<Body>)| {
            let mut request = post("\"a\"", "book");
            change(&mut request);
            request
        };
        let first = "201 /1 order 1";
        for (request, expected) in [
            (post("\"a\"", "book"), first),
            (post("\"a\"", "book"), first),
            // Many clients leave the quotes out.
            (post("a", "book"), first),
            (post("\"a\"", "pen"), "422"),
            (change(|request| *request.uri_mut() = "/orders?more".parse().unwrap()), "422"),
            (change(|request| *request.method_mut() = Method::PATCH), "422"),
            (post("\"b\"", "book"), "201 /2 order 2"),
            // Keys are scoped by user, so nobody can write another user's key.
            (
                change(|request| {
                    drop(request.headers_mut().insert("user", "bob".parse().unwrap()));
                }),
                "201 /3 order 3",
            ),
            (
                change(|request| {
                    drop(request.headers_mut().insert("user", "ada:a".parse().unwrap()));
                }),
                "201 /4 order 4",
            ),
            (change(|request| drop(request.headers_mut().remove("user"))), "401"),
            // These are not protected.
            (
                change(|request| drop(request.headers_mut().remove("idempotency-key"))),
                "201 /5 order 5",
            ),
            (change(|request| *request.method_mut() = Method::GET), "201 /6 order 6"),
            (post("\"a\"", "book"), first),
        ] {
            assert_eq!(ask(&service, request).await, expected);
        }
        rt.sleep(seconds(24 * 60 * 60)).await;
        assert_eq!(ask(&service, post("\"a\"", "book")).await, "201 /7 order 7");
    });
}

#[test]
fn a_key_is_text_of_up_to_255_characters() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let (service, strict) = (orders.under(&layer(&rt)), orders.under(&layer(&rt).required()));
        let quoted = |length: usize| format!("\"{}\"", "x".repeat(length));
        for malformed in
            ["", "\"", "\"\"", "a b", "a,b", "\"a\"b", "\"a", "a\"b\"", "\"\\x\"", &quoted(256)]
        {
            assert_eq!(ask(&service, post(malformed, "")).await, "400", "{malformed}");
        }
        let mut twice = post("a", "");
        twice.headers_mut().append("idempotency-key", "b".parse().unwrap());
        assert_eq!(ask(&service, twice).await, "400");
        assert_eq!(orders.count(), 0);
        for valid in ["a", "\"a b\"", "\"a\\\"\\\\\"", "\"c\"; x=1", &quoted(255)] {
            assert!(ask(&service, post(valid, "")).await.starts_with("201"), "{valid}");
        }
        let mut without = post("a", "");
        without.headers_mut().remove("idempotency-key");
        let response = strict.clone().oneshot(without.clone()).await.unwrap();
        assert_eq!(response.headers()["content-type"], "application/problem+json");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "{\"title\":\"Idempotency-Key is missing\",\"status\":400}");
        *without.method_mut() = Method::GET;
        assert!(ask(&strict, without).await.starts_with("201"));
    });
}

/// The lease is renewed while the handler runs, even if that takes several lease periods.
#[test]
fn a_duplicate_is_rejected_while_the_first_request_runs() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt));
        let (first, slow) = (service.clone(), post("a", "slow"));
        let first = rt.spawn(async move { ask(&first, slow).await });
        for _ in 0..29 {
            rt.sleep(seconds(10)).await;
            let response = service.clone().oneshot(post("a", "slow")).await.unwrap();
            assert_eq!(
                (response.status().as_u16(), response.headers()["retry-after"].to_str().unwrap()),
                (409, "1")
            );
        }
        assert_eq!(first.await.unwrap(), "201 /1 order 1");
        assert_eq!(ask(&service, post("a", "slow")).await, "201 /1 order 1");
    });
}

#[test]
fn a_request_that_failed_runs_again() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt));
        for (key, end) in [("a", "500"), ("b", "503"), ("c", "429"), ("d", "error"), ("e", "panic")]
        {
            for _ in 0..2 {
                let before = orders.count();
                let (service, request) = (service.clone(), post(key, end));
                let answer = rt.spawn(async move { ask(&service, request).await }).await;
                assert_eq!(
                    (answer.is_err(), orders.count()),
                    (end == "panic", before + 1),
                    "{end}"
                );
                // The key is freed in the background after a panic.
                rt.sleep(ms(10)).await;
            }
        }
        for end in ["404", "409"] {
            let first = ask(&service, post(end, end)).await;
            assert_eq!(ask(&service, post(end, end)).await, first);
        }
        let all = orders.under(&layer(&rt).keep_if(|_: StatusCode| true));
        let first = ask(&all, post("a", "500")).await;
        assert_eq!(
            (first.get(..3), ask(&all, post("a", "500")).await),
            (Some("500"), first.clone())
        );
    });
}

/// It may have charged a card before.
#[test]
fn a_handler_that_failed_runs_once_if_all_answers_are_kept() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt).keep_if(|_: StatusCode| true));
        for (count, end) in [(1, "error"), (2, "panic")] {
            let (first, request) = (service.clone(), post(end, end));
            let first = rt.spawn(async move { ask(&first, request).await }).await;
            assert_eq!(first.ok().as_deref(), (end == "error").then_some("broken"));
            for pause in [ms(0), ms(10), seconds(60), seconds(23 * 60 * 60)] {
                rt.sleep(pause).await;
                assert_eq!(ask(&service, post(end, end)).await, "409", "{end} after {pause:?}");
            }
            assert_eq!(orders.count(), count, "{end}");
        }
    });
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Error,
    Panic,
    Never,
}

/// A body that sends a byte each second, and ends in this way after three of them.
struct Ticks {
    rt: Sim,
    next: Pin<Box<dyn Future<Output = ()> + Send>>,
    sent: Arc<AtomicU32>,
    end: End,
}

impl http_body::Body for Ticks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        ready!(self.next.as_mut().poll(cx));
        self.next = Box::pin(self.rt.sleep(seconds(1)));
        let sent = self.sent.fetch_add(1, Ordering::Relaxed);
        Poll::Ready(Some(match self.end {
            End::Error if sent == 3 => Err(io::Error::other("broken")),
            End::Panic if sent == 3 => panic!("on purpose"),
            _ => Ok(Frame::data("x".into())),
        }))
    }
}

/// Responds with [`Ticks`], which are counted in `sent`, and counts the requests in `count`.
fn ticking(
    rt: &Sim,
    of_type: &'static str,
    end: End,
    sent: &Arc<AtomicU32>,
    count: &Arc<AtomicU32>,
) -> BoxCloneSyncService<Request<Body>, Response<IdempotencyBody<Ticks>>, io::Error> {
    let (clock, sent, count) = (rt.clone(), Arc::clone(sent), Arc::clone(count));
    let service = service_fn(move |_: Request<Body>| {
        count.fetch_add(1, Ordering::Relaxed);
        let (rt, sent) = (clock.clone(), Arc::clone(&sent));
        let next = Box::pin(rt.sleep(seconds(1)));
        let response = Response::builder().status(201).header("content-type", of_type.as_bytes());
        let response = response.body(Ticks { rt, next, sent, end }).unwrap();
        async { Ok(response) }
    });
    BoxCloneSyncService::new(ServiceBuilder::new().layer(layer(rt)).service(service))
}

#[test]
fn a_request_whose_answer_broke_off_does_not_run_again() {
    for end in [End::Error, End::Panic] {
        Sim::run(0, |rt| async move {
            let (sent, count) = (Arc::default(), Arc::default());
            let service = ticking(&rt, "text/plain", end, &sent, &count);
            let first = service.clone().oneshot(post("a", "book"));
            let first = rt.spawn(async move { first.await.unwrap().into_body().collect().await });
            // The client sees that it broke off.
            assert!(first.await.is_ok_and(|body| body.is_err()) == (end == End::Error));
            rt.sleep(ms(10)).await;
            assert_eq!(ask(&service, post("a", "book")).await, "409", "{end:?}");
            assert_eq!(count.load(Ordering::Relaxed), 1, "{end:?}");
        });
    }
}

#[test]
fn an_answer_without_an_end_is_passed_on() {
    for (of_type, wait) in [
        ("text/event-stream", 0),
        ("Text/Event-Stream ; charset=utf-8", 0),
        ("text/event-stream; title=\"é\"", 0),
        ("application/x-ndjson", 30),
    ] {
        Sim::run(0, |rt| async move {
            let (sent, count) = (Arc::default(), Arc::default());
            let service = ticking(&rt, of_type, End::Never, &sent, &count);
            let begun = rt.now();
            let response = service.clone().oneshot(post("a", "book")).await.unwrap();
            assert_eq!((rt.now() - begun).as_secs(), wait, "{of_type}");
            assert_eq!(ask(&service, post("a", "book")).await, "409", "{of_type}");
            let mut body = response.into_body();
            let mut read = 0;
            while read < 40 {
                read += body.frame().await.unwrap().unwrap().into_data().unwrap().len();
            }
            // No byte was lost.
            assert_eq!((rt.now() - begun).as_secs(), 40, "{of_type}");
            drop(body);

            // If the client goes away first, the body is not read forever.
            let gone = service.clone().oneshot(post("b", "book"));
            assert_eq!(mtaio::time::timeout(&rt, ms(1), gone).await.is_err(), wait > 0);
            rt.sleep(seconds(31)).await;
            let before = sent.load(Ordering::Relaxed);
            rt.sleep(seconds(10)).await;
            assert_eq!(sent.load(Ordering::Relaxed), before, "{of_type}");
            assert_eq!(count.load(Ordering::Relaxed), 2, "{of_type}");
        });
    }
}

/// Inside `nest`, both requests have the path `/`.
#[test]
fn a_user_function_can_scope_keys_by_the_original_path() {
    fn user(request: &Parts) -> Option<String> {
        let OriginalUri(uri) = request.extensions.get()?;
        Some(format!("ada {}", uri.path()))
    }
    Sim::run(0, |rt| async move {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let count = Arc::new(AtomicU32::new(0));
        let nested = |name: &'static str| {
            let count = Arc::clone(&count);
            let order = async move || format!("{name} {}", count.fetch_add(1, Ordering::Relaxed));
            Router::new().route("/", axum::routing::post(order)).layer(IdempotencyLayer::new(
                &rt,
                node.client(),
                user,
            ))
        };
        let router =
            Router::new().nest("/payments", nested("payment")).nest("/refunds", nested("refund"));
        for (path, expected) in [
            ("/payments", "payment 0"),
            ("/refunds", "refund 1"),
            ("/payments", "payment 0"),
            ("/refunds", "refund 1"),
        ] {
            let request = Request::post(path).header("idempotency-key", "a");
            let request = request.body(axum::body::Body::from("5")).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), expected);
        }
    });
}

/// So a client that lost its connection or its patience gets the answer by its next request.
#[test]
fn a_handler_runs_on_without_its_client() {
    survives(|rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt));
        let gone = service.clone();
        let first =
            rt.spawn_named("worker", async move { ask(&gone, post("a", "book")).await }).await;
        let mut answer = ask(&service, post("a", "book")).await;
        while answer == "409" {
            rt.sleep(seconds(1)).await;
            answer = ask(&service, post("a", "book")).await;
        }
        assert_eq!((answer.as_str(), orders.count()), ("201 /1 order 1", 1));
        assert!(first.is_err() || first.is_ok_and(|first| first == answer));
    });
}

#[test]
fn a_deadline_around_it_ends_the_wait_and_not_the_handler() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let deadline = ReceiveDeadline::new(&rt, ms(30)).unwrap().trust_callers();
        let service = ServiceBuilder::new().layer(deadline).service(orders.under(&layer(&rt)));
        let status =
            async || service.clone().oneshot(post("a", "book")).await.unwrap().status().as_u16();
        assert_eq!([status().await, status().await], [504, 409]);
        rt.sleep(ms(100)).await;
        assert_eq!((status().await, orders.count()), (201, 1));
    });
}

#[test]
fn bodies_are_bounded() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let service = orders.under(&layer(&rt).max_body(1_000));
        let large = post("a", "x").map(|_| "x".repeat(1_001).into());
        assert_eq!((ask(&service, large).await, orders.count()), ("413".to_owned(), 0));
        let answer = ask(&service, post("a", "large")).await;
        assert_eq!(answer.len(), "201 /1 ".len() + 5_000);
        // It was executed, so it must not run again.
        assert_eq!(
            (ask(&service, post("a", "large")).await, orders.count()),
            ("409".to_owned(), 1)
        );

        // The node has a limit too.
        let node = MemoryNode::new(&rt, 1_000).unwrap();
        let service = orders.under(&IdempotencyLayer::new(&rt, node, user));
        assert_eq!(ask(&service, post("a", "large")).await.len(), "201 /2 ".len() + 5_000);
        rt.sleep(ms(10)).await;
        assert_eq!(
            (ask(&service, post("a", "large")).await, orders.count()),
            ("409".to_owned(), 2)
        );
    });
}

/// Of several instances of a service that share a node, one runs the request.
#[test]
fn settings_are_checked() {
    Sim::run(0, |rt| async move {
        for (refused, field) in [
            (layer(&rt).keep_for(ms(999)), "keep_for"),
            (layer(&rt).lease(Duration::ZERO), "lease"),
        ] {
            assert_eq!(refused.unwrap_err().field(), field);
        }
    });
}
