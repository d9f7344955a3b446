// A service with a server, job workers, a shared cache and a monitor, which stop in that order
// within one budget. It exits with an error if anything was lost. It needs axum, `mtaio-http`,
// `mtaio-jobs`, `serde`, and `mtaio-tokio` with its `signal` feature.
//
// The 9 s fit Docker's grace period, and leave room for a delay of 2 s. Set the delay above the time
// that your load balancer needs. For example, 3 failed checks that are 2 s apart need more than 6 s.
// Then raise the budget to five times the delay, and keep the grace period above it.
//
// An endless response, such as a subscription to server-sent events, makes every shutdown fail. End
// its stream with `take_until(stop.cancelled())` from `futures::StreamExt`. Don't do that to a
// reply that ends by itself, such as an LLM's reply. The client would get a truncated reply with a
// clean end, and the shutdown would report success.

use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use mtaio::ResourceScope;
use mtaio::cache::{CacheNode, DistributedCache, MemoryNode};
use mtaio::error::FlattenErr;
use mtaio::monitor::{Alert, Monitor};
use mtaio_http::server::DrainLayer;
use mtaio_jobs::{FileStore, Job, JobKind, Jobs};
use mtaio_tokio::{Tokio, shutdown_signal};
use tokio::net::TcpListener;

type Statuses = DistributedCache<u64, String>;

#[derive(serde::Serialize, serde::Deserialize)]
struct Order(u64);

impl JobKind for Order {
    const NAME: &str = "order";
}

fn main() -> Result<()> {
    mtaio_tokio::block_on(serve)?
}

async fn serve(rt: Tokio) -> Result<()> {
    let monitor = start_monitor(&rt)?;
    let statuses = Statuses::builder().node("cache-1", cache_node(&rt)?);
    let statuses = statuses.namespace("statuses").build(&rt)?;
    let jobs = Jobs::builder(&rt, job_store()?)
        .defaults(|queue| queue.timeout(Duration::from_mins(1)))
        .register(ship)
        .build()?;
    let app = Router::new().route("/orders", post(place_order)).with_state(jobs.clone());
    let listener = TcpListener::bind("127.0.0.1:8080").await?;

    let service = ResourceScope::new(&rt).run(async |scope| -> Result<()> {
        scope.add("monitor", monitor);
        scope.add("statuses", statuses.clone());
        scope.add_task("workers", |stop| jobs.workers(32, statuses).until(&stop));
        scope.add_task("server", |stop| {
            let drain = DrainLayer::new(&rt, &stop, "/ready", Duration::from_secs(2));
            axum::serve(listener, app.layer(drain.clone())).with_graceful_shutdown(drain.delayed())
        });
        scope.serve_until(shutdown_signal()?, Duration::from_secs(9)).await;
        Ok(())
    });
    service.await.into_result().flatten_err()
}

async fn place_order(jobs: State<Jobs<Statuses>>, id: String) -> Result<StatusCode, StatusCode> {
    let id = id.parse().or(Err(StatusCode::BAD_REQUEST))?;
    check_order(id).await.or(Err(StatusCode::BAD_GATEWAY))?;
    jobs.push(&Order(id)).await.or(Err(StatusCode::SERVICE_UNAVAILABLE))?;
    Ok(StatusCode::ACCEPTED)
}

async fn ship(order: Job<Order>, statuses: Statuses) -> Result<()> {
    let Order(id) = *order;
    send_parcel(id).await?;
    if let Err(error) = statuses.remove(&id).await {
        eprintln!("the removal of status {id} will be replayed: {error}");
    }
    Ok(())
}

async fn check_order(_id: u64) -> Result<()> {
    Ok(()) // Your work in a request.
}

async fn send_parcel(_id: u64) -> Result<()> {
    Ok(()) // Your work in a job. It must be idempotent, since an interrupted job runs again.
}

fn job_store() -> Result<FileStore> {
    Ok(FileStore::open("jobs.db")?)
}

fn cache_node(rt: &Tokio) -> Result<impl CacheNode> {
    Ok(MemoryNode::new(rt, 64 << 20)?) // In production, a `RedisNode`.
}

fn start_monitor(rt: &Tokio) -> Result<Monitor> {
    // Add your registry, your rules and your pager.
    Ok(Monitor::builder(rt).on_alert(async |alert: &Alert| eprintln!("{alert}")).start()?)
}
