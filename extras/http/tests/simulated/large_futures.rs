//! A 32 KiB future runs on a 1 MiB stack through every layer.

use std::convert::Infallible;
use std::io;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use mtaio::cache::MemoryNode;
use mtaio::limit::{ConcurrencyLimiter, Rate};
use mtaio::monitor::Registry;
use mtaio::policy::Policy;
use mtaio_http::server::{IdempotencyLayer, LimitLayer, MetricsLayer, RejectLayer, RejectionText};
use mtaio_http::{ClientLayer, ReceiveDeadline, SendDeadline};
use mtaio_test::stack::{Tokio, large};
use mtaio_test::{LONG, on_a_small_stack};
use tower::{Layer, ServiceBuilder, ServiceExt, service_fn};

type Body = Full<Bytes>;

fn request(uri: &str) -> Request<Body> {
    Request::post(uri).header("idempotency-key", "1").body(Body::default()).unwrap()
}

fn send(_: Request<Body>) -> impl Future<Output = io::Result<Response<Body>>> {
    large(Ok(Response::new("hello".into())))
}

fn handle<B>(_: Request<B>) -> impl Future<Output = Result<Response<Body>, Infallible>> {
    large(Ok(Response::new("hello".into())))
}

fn route(_: &Parts) -> &str {
    "/"
}

async fn client(rt: Tokio) {
    let client = ClientLayer::new(&rt).unwrap().wrap(service_fn(send));
    client.send(request("http://a.test/")).await.unwrap();
}

async fn client_with_upstreams(rt: Tokio) {
    let layer = ClientLayer::new(&rt).unwrap().upstreams(["http://a.test", "http://b.test"]);
    layer.unwrap().wrap(service_fn(send)).send(request("/")).await.unwrap();
}

async fn client_that_covers_bodies(rt: Tokio) {
    let layer = ClientLayer::new(&rt).unwrap().cover_bodies(LONG).unwrap();
    let response = layer.wrap(service_fn(send)).send(request("http://a.test/")).await.unwrap();
    response.collect().await.unwrap();
}

async fn client_that_sends_its_deadline(rt: Tokio) {
    let client =
        ClientLayer::new(&rt).unwrap().wrap(SendDeadline::new(&rt).layer(service_fn(send)));
    client.send(request("http://a.test/")).await.unwrap();
}

async fn receive_deadline(rt: Tokio) {
    let layer = ReceiveDeadline::new(&rt, LONG).unwrap().trust_callers();
    layer.layer(service_fn(handle)).oneshot(request("/")).await.unwrap();
}

async fn limit_that_covers_bodies(rt: Tokio) {
    let layer = LimitLayer::concurrency(&rt, 1, |_| ()).unwrap().cover_bodies();
    let response = layer.layer(service_fn(handle)).oneshot(request("/")).await.unwrap();
    response.collect().await.unwrap();
}

async fn idempotency(rt: Tokio) {
    let responses = MemoryNode::new(&rt, 1 << 20).unwrap();
    let layer = IdempotencyLayer::new(&rt, responses, |_| Some("ada".to_owned()));
    let response = layer.layer(service_fn(handle)).oneshot(request("/")).await.unwrap();
    assert_eq!(response.status(), 200);
}

/// None of these boxes the future.
async fn metrics_and_limits(rt: Tokio) {
    let service = ServiceBuilder::new()
        .layer(MetricsLayer::new(&rt, &Registry::new(), route).unwrap())
        .layer(RejectionText)
        .layer(LimitLayer::rate(&rt, Rate::per_second(1).unwrap(), 1, |_| ()).unwrap())
        .service(service_fn(handle));
    assert_eq!(service.oneshot(request("/")).await.unwrap().status(), 200);
}

async fn server_of_the_guide(rt: Tokio) {
    let concurrency = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let service = ServiceBuilder::new()
        .layer(MetricsLayer::new(&rt, &Registry::new(), route).unwrap())
        .layer(RejectionText)
        .layer(LimitLayer::rate(&rt, Rate::per_second(1).unwrap(), 1, |_| ()).unwrap())
        .layer(ReceiveDeadline::new(&rt, LONG).unwrap().trust_callers())
        .layer(RejectLayer::new())
        .layer(Policy::builder(&rt).concurrency_limit(&concurrency).build().unwrap().layer_once())
        .service(service_fn(handle));
    assert_eq!(service.oneshot(request("/")).await.unwrap().status(), 200);
}

on_a_small_stack!(
    client,
    client_with_upstreams,
    client_that_covers_bodies,
    client_that_sends_its_deadline,
    receive_deadline,
    limit_that_covers_bodies,
    idempotency,
    metrics_and_limits,
    server_of_the_guide,
);
