//! The guide's recipe for retrying gRPC calls, with tonic's `Channel` and with `mtaio-hyper`.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::http;
use mtaio::RuntimeExt;
use mtaio::policy::{BreakerSettings, PolicySettings};
use mtaio_tokio::Tokio;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Endpoint, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::HealthServer;

use crate::grpc::Flaky;
use crate::refusing;

// The recipes' package can't test this program, because it doesn't depend on tonic.
include!("../../../recipes/http_grpc_retries.rs");

async fn serve(rt: &Tokio, service: &Flaky) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::builder().add_service(HealthServer::new(service.clone()));
    rt.spawn(server.serve_with_incoming(TcpListenerStream::new(listener))).detach();
    address
}

/// Receives a call on each connection, and then closes the connection without a response.
async fn serve_and_crash(rt: &Tokio, calls: Arc<AtomicU32>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let accept = async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut connection = h2::server::handshake(socket).await.unwrap();
            let call = connection.accept().await;
            calls.fetch_add(u32::from(call.is_some()), Ordering::Relaxed);
            drop(connection);
        }
    };
    rt.spawn(accept).detach();
    address
}

/// `connect` returns a client's transport for a URL.
async fn only_calls_that_no_server_has_processed_are_retried<I, E, B>(
    rt: Tokio,
    connect: impl Fn(&str) -> I,
) where
    I: Service<http::Request<Body>, Response = http::Response<B>, Error = E, Future: Send>,
    I: Clone + Send + Sync + 'static,
    E: Error + Send + Sync + 'static,
    B: axum::body::HttpBody<Data = axum::body::Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>> + Send,
{
    let retries = retries(&rt).unwrap();
    let client = |address: SocketAddr, settings: &PolicySettings| {
        let url = format!("http://{address}");
        let layer = ClientLayer::with_settings(&rt, settings).unwrap();
        HealthClient::with_origin(wrap(layer, connect(&url)), url.parse().unwrap())
    };
    // Returns the call's code, and its number of attempts.
    let call = async |client: &HealthClient<Grpc<I, E>>| {
        let attempts = AtomicU32::new(0);
        let result = retries.run(|_| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let mut client = client.clone();
            async move { client.check(HealthCheckRequest::default()).await }
        });
        let code = result.await.map_or_else(|e| e.last_failure().unwrap().code(), |_| Code::Ok);
        (code, attempts.into_inner())
    };
    let patient = PolicySettings { timeout: None, deadline: None, ..PolicySettings::default() };

    let socket = refusing();
    let refused = client(socket.local_addr().unwrap(), &patient);
    assert_eq!(call(&refused).await, (Code::Unavailable, 3), "a refused connection");

    let calls = Arc::new(AtomicU32::new(0));
    let crashes = client(serve_and_crash(&rt, Arc::clone(&calls)).await, &patient);
    assert_eq!(call(&crashes).await, (Code::Unknown, 1), "a crash during the call");
    assert_eq!(calls.load(Ordering::Relaxed), 1);

    let service = Flaky::default();
    let address = serve(&rt, &service).await;
    service.expect([Code::Unavailable, Code::Ok, Code::NotFound]);
    let healthy = client(address, &patient);
    for code in [Code::Unavailable, Code::Ok, Code::NotFound] {
        assert_eq!(call(&healthy).await, (code, 1));
    }

    // One timeout opens this breaker.
    service.expect([Code::Cancelled]);
    let breaker = BreakerSettings {
        min_calls: Some(1),
        open_for: Duration::from_hours(1),
        ..BreakerSettings::default()
    };
    let timeout = Some(Duration::from_millis(200));
    let hung = client(address, &PolicySettings { timeout, breaker: Some(breaker), ..patient });
    assert_eq!(call(&hung).await, (Code::DeadlineExceeded, 1), "a hang");
    assert_eq!(call(&hung).await, (Code::Unavailable, 1), "a breaker that is open for an hour");
    assert!(service.calls() <= 1);
}

#[test]
fn with_tonics_channel() {
    let connect = |url: &str| Endpoint::try_from(url.to_owned()).unwrap().connect_lazy();
    mtaio_tokio::block_on(|rt| only_calls_that_no_server_has_processed_are_retried(rt, connect))
        .unwrap();
}

#[test]
fn with_mtaio_hyper() {
    mtaio_tokio::block_on(async |rt| {
        let connect = |_url: &str| mtaio_hyper::Client::new(&rt);
        only_calls_that_no_server_has_processed_are_retried(rt.clone(), connect).await;
    })
    .unwrap();
}
