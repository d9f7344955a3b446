//! The calls of mtaio-postgres. All of them are made one at a time.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use mtaio::cache::NodeFuture;
use mtaio::lease::{Lease, LeaseAction, LeaseReply, LeaseRequest, LeaseStore};
use mtaio_bench::Outcome;
use mtaio_bench::plain_load::payload;
use mtaio_bench::postgres_server::PostgresServer;
use mtaio_http::server::IdempotencyLayer;
use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{End, Ended, JobStore, Start};
use mtaio_postgres::{PostgresJobs, PostgresNode};
use mtaio_tokio::Tokio;
use tower::{Layer, ServiceExt, service_fn};

use crate::database::{self, BACKLOG, Cost};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// The polls in each turn of the lease. Beside nine waiters, a leader makes about one call in 40.
const POLLS: u64 = 78;
const WAITERS: u64 = 9;

pub(crate) async fn push() -> Outcome<Vec<Cost>> {
    let server = database::start().await?;
    let queue = queue(server.jobs().await?)?;
    let payload = payload(0);

    database::measure(&server, async |calls, _| {
        for _ in 0..calls {
            queue.push(&payload).await?;
        }
        Ok(calls)
    })
    .await
}

/// Each call stores the outcome of one job, and takes the next.
pub(crate) async fn take() -> Outcome<Vec<Cost>> {
    let server = database::start().await?;
    let store = server.jobs().await?;
    let queue = queue(store.clone())?;
    let payload = payload(0);
    queue.push_all((0..BACKLOG).map(|_| queue.push(&payload))).await?;

    let (info, _) = queue.push(&payload).into_new_job()?;
    let mut ended = None;
    database::measure(&server, async |calls, _| {
        for _ in 0..calls {
            let mut taken = store.take(info, Vec::from_iter(ended.take()), 1).await?;
            let job = taken.jobs.pop().ok_or("the backlog is empty")?;
            let start = Start::new(job.id, job.fence);
            ended = Some(Ended::new(start, End::Finished));
        }
        Ok(calls)
    })
    .await
}

pub(crate) async fn lease() -> Outcome<Vec<Cost>> {
    let server = database::start().await?;
    let store = Contended(node(&server).await?);
    let lease = Lease::builder(&store, "leader").ttl(HOUR).timeout(60 * SECOND);
    let lease = lease.build(&Tokio::current()?)?;

    database::measure(&server, async |calls, _| {
        let calls_per_turn = POLLS + 2;
        let turns = calls.div_ceil(calls_per_turn);
        for _ in 0..turns {
            lease.try_acquire().await?.ok_or("the lease is taken")?.release().await;
        }
        Ok(turns * calls_per_turn)
    })
    .await
}

/// Records are kept for a second, so that they expire as fast as they are made, as in an old store.
pub(crate) async fn idempotent_request() -> Outcome<Vec<Cost>> {
    let server = database::start().await?;
    let user = |_: &_| Some("ada".to_owned());
    let layer = IdempotencyLayer::new(&Tokio::current()?, node(&server).await?, user);
    let layer = layer.keep_for(SECOND)?.lease(2 * SECOND)?;
    let service = layer.layer(service_fn(pay));

    let mut key = 0_u64;
    database::measure(&server, async |calls, _| {
        for _ in 0..calls {
            key += 1;
            let request = Request::post("/payments").header("idempotency-key", key);
            let response = service.clone().oneshot(request.body(Body::empty())?).await?;
            if !response.status().is_success() {
                return Err(format!("request {key} got {}", response.status()).into());
            }
            to_bytes(Body::new(response.into_body()), usize::MAX).await?;
        }
        layer.drain(HOUR).await?;
        Ok(calls)
    })
    .await
}

async fn pay(_: Request<Body>) -> Result<Response<Body>, Infallible> {
    Ok(Response::new(Body::from("paid")))
}

/// Follows each acquisition with the polls of waiters. Real waiters would need hours for as many.
#[derive(Clone)]
struct Contended(PostgresNode);

impl LeaseStore for Contended {
    fn hold<'a>(&'a self, request: LeaseRequest<'a>) -> NodeFuture<'a, LeaseReply> {
        Box::pin(async move {
            let reply = self.0.hold(request).await?;
            if let LeaseAction::Acquire { ttl, .. } = request.action {
                for number in 0..POLLS {
                    let waiter = format!("{:032x}", number % WAITERS);
                    let mut poll = request;
                    poll.holder = &waiter;
                    poll.action = LeaseAction::Acquire { ttl, queue_for: 2 * SECOND };
                    self.0.hold(poll).await?;
                }
            }
            Ok(reply)
        })
    }
}

fn queue(store: PostgresJobs) -> Outcome<JobQueue<String>> {
    Ok(JobQueue::builder("load").max_jobs(BACKLOG).build(&Tokio::current()?, store)?)
}

async fn node(server: &PostgresServer) -> Outcome<PostgresNode> {
    let node = PostgresNode::new(&Tokio::current()?, server.pool().await?);
    node.migrate().await?;
    Ok(node)
}
