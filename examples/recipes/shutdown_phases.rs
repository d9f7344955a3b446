// Stops a server first, and then the workers that process its orders. Each phase has its own
// supervisor and token. It needs axum, and the `signal` feature of mtaio-tokio.
//
// This program can lose orders. An order that fails is only logged, and a worker that crashes
// during its shutdown isn't restarted. `shutdown` reports the crash. If orders must survive, put
// them in a job queue. An order that is logged as timed out can still succeed, so check before you
// resend it. Keep the queue small enough for the worker to empty it in time.
//
// Behind a load balancer, write `serve` as in shutdown_server.rs. Then add its `DELAY` to the 6 s
// and the 9 s below, and to the grace period. To flush a batch writer or close a pool afterwards,
// run the phases inside a `ResourceScope`, and leave time for the scope's `close_within`.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use mtaio::queue::Queue;
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime};
use mtaio_tokio::{Tokio, shutdown_signal};
use tokio::net::TcpListener;

type Orders = Arc<Queue<String>>;

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(run)?
}

async fn run(rt: Tokio) -> anyhow::Result<()> {
    let stop_workers = CancellationToken::new();
    let stop_server = stop_workers.child(); // Also cancelled if a worker fails permanently.
    stop_server.cancel_on(&rt, shutdown_signal()?);

    let orders = Arc::new(Queue::bounded(100)?);
    let server = Supervisor::new(&rt, &stop_server);
    server.try_spawn_once("server", serve(orders.clone(), stop_server.clone()));
    let workers = Supervisor::new(&rt, &stop_workers);
    let clock = rt.clone();
    let queue = orders.clone();
    workers.try_spawn_until_ok("worker", move || work(clock.clone(), queue.clone()));

    stop_server.cancelled().await;
    let end = rt.now() + Duration::from_secs(9);

    // No `?` between the phases, or a failure would skip the later ones.
    let served = server.shutdown(Duration::from_secs(6)).await;
    orders.close();
    let worked = workers.shutdown(end - rt.now()).await;
    Ok(worked.and(served)?)
}

async fn serve(orders: Orders, stop: CancellationToken) -> std::io::Result<()> {
    let accept = async move |order: String| match orders.try_put(order) {
        Ok(_) => StatusCode::ACCEPTED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let router = Router::new().route("/orders", post(accept));
    let listener = TcpListener::bind("127.0.0.1:8080").await?;
    axum::serve(listener, router).with_graceful_shutdown(stop.cancelled()).await
}

/// Ends once the queue is closed and empty.
async fn work(rt: Tokio, orders: Orders) -> anyhow::Result<()> {
    while let Ok(order) = orders.get().await {
        match timeout(&rt, Duration::from_secs(2), fulfill(&order)).await {
            Ok(Ok(())) => {}
            failure => eprintln!("order {order}: {failure:?}"),
        }
    }
    Ok(())
}

async fn fulfill(_order: &str) -> anyhow::Result<()> {
    Ok(()) // Your work.
}
