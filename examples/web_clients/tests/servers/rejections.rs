//! Servers behind all layers, and the responses that their clients get when a layer rejects a
//! request.

use std::convert::Infallible;
use std::future::pending;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::request::Parts;
use axum::http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use mtaio::Runtime;
use mtaio::limit::Rate;
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio_http::ReceiveDeadline;
use mtaio_http::server::{LimitLayer, RejectLayer, RejectionText};
use smol_hyper::rt::FuturesIo;
use tower::util::BoxCloneSyncService;
use tower::{ServiceBuilder, ServiceExt};

/// One request per minute for each path. `/hangs` never responds.
fn limited<R, Q, B>(
    rt: &R,
    breaker: &CircuitBreaker,
) -> BoxCloneSyncService<Request<Q>, Response<B>, Infallible>
where
    R: Runtime,
    Q: Send + 'static,
    B: HttpBody + Default + From<&'static str> + Send + 'static,
{
    let path = |request: &Parts| request.uri.path().to_owned();
    let service = ServiceBuilder::new()
        .layer(RejectionText)
        .layer(LimitLayer::rate(rt, Rate::per_minute(1).unwrap(), 1, path).unwrap())
        .layer(ReceiveDeadline::new(rt, Duration::from_millis(20)).unwrap().trust_callers())
        .layer(RejectLayer::new())
        .layer(Policy::builder(rt).breaker(breaker).build().unwrap().layer_once())
        .service_fn(async |request: Request<Q>| match request.uri().path() {
            "/hangs" => pending().await,
            _ => Ok(Response::new(B::from("hello"))),
        });
    BoxCloneSyncService::new(service)
}

/// Sends requests to a [`limited`] server.
fn check(address: SocketAddr, breaker: &CircuitBreaker) {
    let ask = |request: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let rejected = |request: &str, status: u16, text: &str| {
        let response = ask(request);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with(&format!("HTTP/1.1 {status} {text}\r\n")), "{response}");
        assert!(head.contains("content-type: text/plain; charset=utf-8"), "{response}");
        assert!(head.contains(&format!("content-length: {}", text.len())), "{response}");
        assert_eq!(body, if request.starts_with("HEAD") { "" } else { text });
    };
    assert!(ask("GET /").ends_with("\r\n\r\nhello"));
    rejected("GET /", 429, "Too Many Requests");
    rejected("HEAD /", 429, "Too Many Requests");
    rejected("GET /hangs", 504, "Gateway Timeout");
    breaker.force_open();
    rejected("GET /other", 503, "Service Unavailable");
}

#[test]
fn axum_server() {
    mtaio_tokio::block_on(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let router = Router::new().fallback_service(limited::<_, _, Body>(&rt, &breaker));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, router).into_future());
        tokio::task::spawn_blocking(move || check(address, &breaker)).await.unwrap();
    })
    .unwrap();
}

#[test]
fn hyper_server_on_smol() {
    mtaio_smol::block_on(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let service = limited::<_, Incoming, Full<Bytes>>(&rt, &breaker);
        let listener = smol::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = smol::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let service = service.clone();
                let respond =
                    hyper::service::service_fn(move |request| service.clone().oneshot(request));
                let connection = hyper::server::conn::http1::Builder::new()
                    .serve_connection(FuturesIo::new(stream), respond);
                smol::spawn(connection).detach();
            }
        });
        smol::unblock(move || check(address, &breaker)).await;
        server.cancel().await;
    })
    .unwrap();
}
