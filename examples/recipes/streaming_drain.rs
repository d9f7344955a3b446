// A shutdown that stops accepting connections, and waits for the open replies to end. It needs
// `axum` and the `signal` feature of `mtaio-tokio`.
//
// Raise your platform's grace period above `DRAIN_LIMIT`, or it kills the process. On Kubernetes,
// that is the pod's `terminationGracePeriodSeconds`. Behind a load balancer, also add `mtaio-http`'s
// `DrainLayer`, which keeps the listener open for a few seconds after the signal.
//
// Don't end a reply with `take_until`. The client would get a part of its reply with a clean end,
// and the shutdown would report success. Use `take_until` only for endless streams.

use std::time::Duration;

use axum::Router;
use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio_tokio::{Tokio, shutdown_signal};
use tokio::net::TcpListener;

/// The gateway's three queues (60 s), its first chunk (30 s), the reply (150 s), and a margin.
const DRAIN_LIMIT: Duration = Duration::from_secs(250);

async fn serve(
    rt: &Tokio,
    listener: TcpListener,
    router: Router,
    signal: impl Future<Output = ()> + Send,
) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(rt, &stop);
    let server = axum::serve(listener, router).with_graceful_shutdown(stop.cancelled());
    tasks.try_spawn_once("server", server.into_future());
    Ok(tasks.run_until(signal, DRAIN_LIMIT).await?)
}

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| {
        let listener = TcpListener::bind("127.0.0.1:8080").await?;
        let router = Router::new(); // Your gateway.
        serve(&rt, listener, router, shutdown_signal()?).await
    })?
}
