//! A gateway that forwards its clients' headers, with and without `ignore_callers`.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use http_body_util::Full;
use mtaio::RuntimeExt;
use mtaio::policy::PolicySettings;
use mtaio::time::Deadline;
use mtaio_http::{ClientLayer, ReceiveDeadline, SendDeadline};
use mtaio_tokio::Tokio;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Status, async_trait};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tower::Layer;

use crate::hyper;

const HOUR: Duration = Duration::from_hours(1);

fn layer(rt: &Tokio, ignores_callers: bool) -> ReceiveDeadline {
    let layer = ReceiveDeadline::new(rt, HOUR).unwrap();
    if ignores_callers { layer.ignore_callers() } else { layer.trust_callers() }
}

fn has_the_whole_limit(rt: &Tokio) -> bool {
    Deadline::current().unwrap().remaining(rt) > HOUR / 2
}

async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

/// Returns the URL of a gateway, whose backend can't finish within a client's deadline.
async fn gateway(rt: &Tokio, ignores_callers: bool) -> String {
    let clock = rt.clone();
    let backend = async move || {
        if !has_the_whole_limit(&clock) {
            clock.sleep(HOUR).await;
        }
    };
    let backend = serve(Router::new().fallback(backend).layer(layer(rt, false))).await;

    let settings = PolicySettings { timeout: None, deadline: None, ..PolicySettings::default() };
    let client = ClientLayer::with_settings(rt, &settings).unwrap().upstreams([backend]).unwrap();
    let client = client.wrap(SendDeadline::new(rt).layer(hyper()));
    let forward =
        async move |request: Request| match client.send(request.map(|_| Full::default())).await {
            Ok(response) => response.map(Body::new),
            Err(_) => StatusCode::BAD_GATEWAY.into_response(),
        };
    serve(Router::new().fallback(forward).layer(layer(rt, ignores_callers))).await
}

#[test]
fn an_http_client_cannot_shorten_the_deadline_of_any_hop() {
    mtaio_tokio::block_on(async |rt| {
        for (ignores_callers, expected) in [(false, 504), (true, 200)] {
            let request = Request::get(gateway(&rt, ignores_callers).await);
            let request = request.header("x-request-timeout-ms", "50").body(Full::default());
            let response = hyper().request(request.unwrap()).await.unwrap();
            assert_eq!(response.status(), expected);
        }
    })
    .unwrap();
}

/// Responds with an error that says what it has received. If asked to, it hangs instead.
struct Reporter(Tokio);

#[async_trait]
impl Health for Reporter {
    type WatchStream = tokio_stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        if request.get_ref().service == "hang" {
            self.0.sleep(HOUR).await;
        }
        let has_header = request.metadata().contains_key("grpc-timeout");
        let has_limit = has_the_whole_limit(&self.0);
        Err(Status::aborted(format!("header: {has_header}, whole limit: {has_limit}")))
    }

    async fn watch(
        &self,
        _request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("watch"))
    }
}

async fn call_tonic(rt: &Tokio, ignores_callers: bool, service: &str, timeout: Duration) -> Status {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut server = Server::builder().layer(layer(rt, ignores_callers));
    let server = server.add_service(HealthServer::new(Reporter(rt.clone())));
    rt.spawn(server.serve_with_incoming(TcpListenerStream::new(listener))).detach();

    let mut client = HealthClient::new(Endpoint::try_from(url).unwrap().connect_lazy());
    let mut request = tonic::Request::new(HealthCheckRequest { service: service.to_owned() });
    request.set_timeout(timeout);
    client.check(request).await.unwrap_err()
}

#[test]
fn a_tonic_client_can_cancel_its_call_but_cannot_shorten_the_deadline() {
    mtaio_tokio::block_on(async |rt| {
        let trusted = call_tonic(&rt, false, "", HOUR / 4).await;
        assert_eq!(trusted.message(), "header: true, whole limit: false");
        let ignored = call_tonic(&rt, true, "", HOUR / 4).await;
        assert_eq!(ignored.message(), "header: false, whole limit: true");

        let cancelled = call_tonic(&rt, true, "hang", Duration::from_millis(50)).await;
        assert_eq!(cancelled.code(), Code::Cancelled);
    })
    .unwrap();
}
