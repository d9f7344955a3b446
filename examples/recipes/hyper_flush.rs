// A server whose handlers send items to a shared pipeline, which is flushed after the server has
// stopped. It needs `axum` and `mtaio-hyper`.
//
// The 9 s fit Docker's grace period, and give the requests in flight 4 s. If yours take longer,
// raise both the budget and the grace period.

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
    let service = ResourceScope::new(rt).run(async |scope| {
        // The scope closes in reverse order. It flushes the pipeline even if the server has failed.
        scope.add("orders", orders);
        scope.add_task("server", |stop| server.serve(router, &stop));
        scope.serve_until(signal, Duration::from_secs(9)).await;
    });
    Ok(service.await.into_value()?)
}
