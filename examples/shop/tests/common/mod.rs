//! Starts the shop and its vendor on simulated hosts, and sends them requests.

use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use mtaio::cache::MemoryNode;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Network, RuntimeExt};
use mtaio_hyper::{Client, Server};
use mtaio_jobs::MemoryStore;
use mtaio_sim::net::Host;
use shop::Config;

pub(crate) fn config() -> Config {
    Config {
        listen: "0.0.0.0:80".into(),
        admin_listen: "0.0.0.0:9090".into(),
        admin_password: "secret".into(),
        vendor_url: "http://vendor".into(),
    }
}

pub(crate) async fn start_shop(host: &Host) -> Result<()> {
    let node = MemoryNode::new(host, 1 << 20)?;
    let mut shop =
        Box::pin(shop::serve(host.clone(), config(), MemoryStore::new(), node, pending()));

    // Return an error of the startup, which would be lost in a detached task.
    let startup = timeout(host, Duration::from_secs(1), &mut shop);
    startup.await.unwrap_or(Ok(()))?;
    host.spawn(shop).detach();
    Ok(())
}

pub(crate) fn start_vendor(host: &Host, routes: Router) -> Result<()> {
    let server = Server::bind(host, "0.0.0.0:80")?;
    host.spawn(server.serve(routes, &CancellationToken::new())).detach();
    Ok(())
}

/// Returns the status and the body.
pub(crate) async fn get(rt: &impl Network, url: &str) -> Result<(u16, String)> {
    let response = Client::new(rt).send(Request::get(url).body(String::new())?).await?;
    let status = response.status().as_u16();
    let body = to_bytes(Body::new(response.into_body()), usize::MAX).await?;
    Ok((status, String::from_utf8(body.into())?))
}

/// Posts JSON, and returns the status.
pub(crate) async fn post(rt: &impl Network, url: &str, json: &str) -> Result<u16> {
    let request = Request::post(url).header("content-type", "application/json");
    Ok(Client::new(rt).send(request.body(json.to_owned())?).await?.status().as_u16())
}
