// A server whose handlers send items to a shared pipeline, which is shut down after the server. It
// needs `axum` and `mtaio-hyper`.
//
// Keep the budget of 25 s below your platform's grace period.

use std::time::Duration;

use mtaio::pipeline::BoxOpened;
use mtaio::{ResourceScope, Runtime};
use mtaio_hyper::Server;

async fn serve(
    rt: &impl Runtime,
    server: Server,
    router: axum::Router,
    orders: BoxOpened<String, u64, anyhow::Error>,
    signal: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let scope = ResourceScope::new(rt);
    scope.add("orders", orders);
    scope.add_task("server", async move |stop| server.serve(router, &stop).await);
    scope.serve_until(signal, Duration::from_secs(25)).await;
    Ok(scope.close().await?)
}
