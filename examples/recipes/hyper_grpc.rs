// A test that runs a generated gRPC service and a generated client in the simulator. It needs
// `mtaio-hyper`, `mtaio-sim` and `tonic-health`.
//
// tonic's `Server` and `Channel` need tokio, so `mtaio-hyper`'s `Server` and `Client` take their
// place. Set `max_streams` high enough for all of one client's long-lived streams, because they
// share a connection.

use mtaio::{CancellationToken, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

#[test]
fn the_service_is_healthy() -> anyhow::Result<()> {
    Sim::run(0, |rt| async move {
        let (net, stop) = (Net::new(&rt), CancellationToken::new());
        let host = net.host("stock");
        let (_reporter, service) = tonic_health::server::health_reporter();
        let server = Server::builder().max_streams(1_000).bind(&host, "0.0.0.0:50051")?;
        let server = host.spawn(server.serve(service, &stop));

        let client = Client::new(&net.host("shop"));
        let mut health = HealthClient::with_origin(client, "http://stock:50051".parse()?);
        let response = health.check(HealthCheckRequest::default()).await?;
        assert_eq!(response.into_inner().status().as_str_name(), "SERVING");

        stop.cancel();
        Ok(server.await??)
    })
}
