// A client on any runtime, with retries and failover. It needs `http`, `http-body-util`,
// `mtaio-http` and `mtaio-hyper`.
//
// To test your own server, call `Client::new(rt).send(request)` without the layer. The layer would
// retry a 503, and then open its circuit breaker.

use std::time::Duration;

use http::Request;
use http_body_util::BodyExt;
use mtaio::Network;
use mtaio::time::timeout;
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::Client;

/// Call this once: clones share the pool and the circuit breakers.
fn client(rt: &impl Network) -> anyhow::Result<ClientService<Client>> {
    let layer = ClientLayer::new(rt)?.upstreams(["http://stock-a", "http://stock-b"])?;
    Ok(layer.wrap(Client::new(rt)))
}

async fn print_stock(rt: &impl Network, client: &ClientService<Client>) -> anyhow::Result<()> {
    let response = client.send(Request::get("/items/7").body(String::new())?).await?;
    anyhow::ensure!(response.status().is_success(), "status {}", response.status());
    let body = timeout(rt, Duration::from_secs(10), response.collect()).await??;
    println!("{:?}", body.to_bytes());
    Ok(())
}
