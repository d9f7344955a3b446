// A server whose handlers send items to a shared pipeline, which is shut down after the server. It
// needs `axum` and `mtaio-hyper`.
//
// The flush's timeout, `drain_within` and any delay for a load balancer together must fit within
// your platform's grace period.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::pipeline::BoxOpened;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime};
use mtaio_hyper::Server;

async fn serve(
    rt: &impl Runtime,
    server: Server,
    router: axum::Router,
    orders: &BoxOpened<String, u64, anyhow::Error>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    // No `?` here, or a drain timeout would skip the flush.
    let drained = server.serve(router, stop).await;
    timeout(rt, Duration::from_secs(4), orders.shutdown()).await?.flatten_err()?;
    Ok(drained?)
}
