//! A deadline that propagates across two gRPC hops, without any code in the handlers.
//!
//! A client makes a call with a 2 s deadline. It reaches the front service, which takes 100 ms and
//! then calls the backend. The backend knows how much time is left.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::time::Deadline;
use mtaio_http::client::Streaming;
use mtaio_http::deadline::SendDeadlineService;
use mtaio_http::{ClientLayer, ClientService, ReceiveDeadline, SendDeadline};
use mtaio_tokio::Tokio;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, async_trait};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tower::Layer;

/// A client with timeouts and a circuit breaker that propagates its deadline.
type Client = HealthClient<ClientService<SendDeadlineService<Channel>, Streaming>>;

fn client(rt: &Tokio, address: SocketAddr) -> Result<Client, Box<dyn Error>> {
    let channel = Endpoint::try_from(format!("http://{address}"))?.connect_lazy();
    let client = ClientLayer::new(rt)?.streaming().layer(SendDeadline::new(rt).layer(channel));
    Ok(HealthClient::new(client))
}

/// Serves on a free port. No request may take longer than 5 s.
///
/// The callers are your own services. On a public port, call `ignore_callers()` instead.
async fn serve(rt: &Tokio, service: Checked) -> Result<SocketAddr, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let server = Server::builder()
        .layer(ReceiveDeadline::new(rt, Duration::from_secs(5))?.trust_callers())
        .add_service(HealthServer::new(service));
    rt.spawn(server.serve_with_incoming(TcpListenerStream::new(listener))).detach();
    Ok(address)
}

/// The front service has a backend; the backend itself has none.
struct Checked {
    rt: Tokio,
    backend: Option<Client>,
}

#[async_trait]
impl Health for Checked {
    type WatchStream = tokio_stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let name = if self.backend.is_some() { "front" } else { "backend" };
        let left = Deadline::current().map(|deadline| deadline.remaining(&self.rt));
        println!("{name}: {left:?} left");
        match self.backend.clone() {
            Some(mut backend) => {
                self.rt.sleep(Duration::from_millis(100)).await;
                backend.check(request.into_inner()).await
            }
            None => Ok(Response::new(HealthCheckResponse { status: 1 })),
        }
    }

    async fn watch(
        &self,
        _request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("watch"))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let rt = Tokio::current()?;
    let backend = serve(&rt, Checked { rt: rt.clone(), backend: None }).await?;
    let backend = Some(client(&rt, backend)?);
    let front = serve(&rt, Checked { rt: rt.clone(), backend }).await?;

    let mut client = client(&rt, front)?;
    let call = client.check(HealthCheckRequest::default());
    let answer = Deadline::after(&rt, Duration::from_secs(2)).run(&rt, call).await??;
    println!("status {}", answer.into_inner().status);
    Ok(())
}
