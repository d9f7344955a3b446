//! A generated tonic client under a policy, and a server behind all layers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::limit::Rate;
use mtaio::policy::{CircuitBreaker, Policy, PolicyError, Retry, Verdict};
use mtaio_http::server::{LimitLayer, RejectLayer};
use mtaio_http::{ClientLayer, ReceiveDeadline};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Response, Status, async_trait};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tower::{Layer, ServiceBuilder};

/// Replies to each call in order, and then with `Ok`. `Cancelled` makes it hang instead of
/// replying.
#[derive(Clone, Default)]
pub struct Flaky {
    replies: Arc<Mutex<Vec<Code>>>,
    calls: Arc<Mutex<usize>>,
}

impl Flaky {
    pub fn expect<const N: usize>(&self, replies: [Code; N]) {
        *self.replies.lock().unwrap() = replies.into_iter().rev().collect();
        *self.calls.lock().unwrap() = 0;
    }

    pub fn calls(&self) -> usize {
        *self.calls.lock().unwrap()
    }
}

#[async_trait]
impl Health for Flaky {
    type WatchStream = tokio_stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        _request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        *self.calls.lock().unwrap() += 1;
        let reply = self.replies.lock().unwrap().pop();
        match reply {
            None | Some(Code::Ok) => Ok(Response::new(HealthCheckResponse { status: 1 })),
            Some(Code::Cancelled) => std::future::pending().await,
            Some(code) => Err(Status::new(code, "on purpose")),
        }
    }

    async fn watch(
        &self,
        _request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("watch"))
    }
}

/// gRPC has no HTTP method that marks a call as safe to retry, so the caller has to.
#[test]
fn tonic_client() {
    mtaio_tokio::block_on(async |rt| {
        let server = Flaky::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = Server::builder().add_service(HealthServer::new(server.clone()));
        rt.spawn(serve.serve_with_incoming(TcpListenerStream::new(listener))).detach();

        let channel = Endpoint::try_from(format!("http://{address}")).unwrap().connect_lazy();
        let channel = ClientLayer::new(&rt).unwrap().streaming().layer(channel);
        let client = HealthClient::new(channel);
        let is_busy = |status: &Status| matches!(status.code(), Code::Unavailable);
        let retry = Retry::builder()
            .first_delay(Duration::from_millis(10))
            .max_attempts(3)
            .classify(move |status| if is_busy(status) { Verdict::Again } else { Verdict::Stop })
            .idempotent(true);
        let policy = Policy::builder(&rt).retry(retry.build().unwrap());
        let policy = policy.timeout(Duration::from_secs(3)).build().unwrap();
        let call = async |_attempt| client.clone().check(HealthCheckRequest::default()).await;

        for replies in [[Code::Unavailable; 2], [Code::Cancelled, Code::Unavailable]] {
            server.expect(replies);
            let answer = policy.run(call).await.unwrap().into_inner();
            assert_eq!((answer.status, server.calls()), (1, 3), "{replies:?}");
        }
        server.expect([Code::NotFound]);
        let error = policy.run(call).await.unwrap_err();
        assert_eq!(error.last_failure().map(Status::code), Some(Code::NotFound));
        assert_eq!(server.calls(), 1);

        // A call that must not be retried, however it ends.
        for reply in [Code::Unavailable, Code::Cancelled] {
            server.expect([reply]);
            let result: Result<_, PolicyError<Status>> = policy.run_once(call).await;
            assert_eq!((result.is_err(), server.calls()), (true, 1), "{reply:?}");
        }
    })
    .unwrap();
}

#[test]
fn tonic_server() {
    mtaio_tokio::block_on(async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let layers = ServiceBuilder::new()
            .layer(LimitLayer::rate(&rt, Rate::per_minute(1).unwrap(), 3, |_| ()).unwrap())
            .layer(ReceiveDeadline::new(&rt, Duration::from_secs(3)).unwrap().trust_callers())
            .layer(RejectLayer::new())
            .layer(Policy::builder(&rt).breaker(&breaker).build().unwrap().layer_once());
        let server = Flaky::default();
        server.expect([Code::Ok, Code::Cancelled]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = Server::builder().layer(layers).add_service(HealthServer::new(server));
        rt.spawn(serve.serve_with_incoming(TcpListenerStream::new(listener))).detach();

        let channel = Endpoint::try_from(format!("http://{address}")).unwrap().connect_lazy();
        let mut client = HealthClient::new(channel);
        let mut code = async || match client.check(HealthCheckRequest::default()).await {
            Ok(_) => Code::Ok,
            Err(status) => status.code(),
        };
        assert_eq!([code().await, code().await], [Code::Ok, Code::DeadlineExceeded]);
        breaker.force_open();
        assert_eq!([code().await, code().await], [Code::Unavailable, Code::ResourceExhausted]);
    })
    .unwrap();
}

/// gRPC responds to it with HTTP status 200.
#[test]
fn a_service_that_fails_opens_the_breaker_of_its_clients() {
    mtaio_tokio::block_on(async |rt| {
        let server = Flaky::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = Server::builder().add_service(HealthServer::new(server.clone()));
        rt.spawn(serve.serve_with_incoming(TcpListenerStream::new(listener))).detach();

        for (code, is_open) in [
            (Code::Internal, true),
            (Code::Unknown, true),
            (Code::DataLoss, true),
            (Code::DeadlineExceeded, true),
            (Code::Unavailable, true),
            (Code::ResourceExhausted, false),
            (Code::NotFound, false),
            (Code::Aborted, false),
        ] {
            server.expect([code; 10]);
            let channel = Endpoint::try_from(format!("http://{address}")).unwrap().connect_lazy();
            let channel = ClientLayer::new(&rt).unwrap().streaming().layer(channel);
            let mut client = HealthClient::new(channel);
            for _ in 0..10 {
                let status = client.check(HealthCheckRequest::default()).await.unwrap_err();
                assert_eq!(status.code(), code);
            }
            let next = client.check(HealthCheckRequest::default()).await;
            assert_eq!((next.is_err(), server.calls() == 10), (is_open, is_open), "{code:?}");
        }
    })
    .unwrap();
}
