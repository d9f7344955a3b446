// Ejects a host from a periodic health check, before any call fails there. An endpoint whose real
// calls fail stays ejected, even if your check passes.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::future::join_all;
use mtaio::CancellationToken;
use mtaio::policy::{EndpointHandle, Endpoints};
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

async fn check(rt: &Tokio, host: EndpointHandle<String>) {
    match timeout(rt, Duration::from_secs(2), ping(host.value())).await {
        Ok(Ok(())) => host.restore(),
        // An ejected host is still the last resort, and gets hedges while the other hosts are slow.
        // If a host has outdated data, remove it from the list with `replace`.
        _ => host.eject(),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let hosts = Endpoints::in_order(["eu.example", "us.example"].map(String::from)).build(&rt)?;
    let tasks = Supervisor::new(&rt, &CancellationToken::new());

    let checked = hosts.clone();
    tasks.try_spawn_every("health check", Duration::from_secs(5), async move || {
        join_all(checked.handles().into_iter().map(|host| check(&rt, host))).await;
        anyhow::Ok(())
    })?;

    serve(hosts).await
}

/// Your health check.
async fn ping(_host: &str) -> anyhow::Result<()> {
    Ok(())
}

/// Your service, which calls `hosts.run(..)`.
async fn serve(_hosts: Endpoints<String>) -> anyhow::Result<()> {
    Ok(())
}
