//! riverqueue, which takes jobs with `SKIP LOCKED`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::CancellationToken;
use mtaio_bench::Outcome;
use mtaio_bench::plain_load::payload;
use riverqueue::migrate::PostgresMigrator;
use riverqueue::{
    Client, FETCH_COOLDOWN_MIN, Job, JobArgs, QueueConfig, WorkContext, WorkOutcome, Workers,
};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

use crate::database::{self, BACKLOG, Cost, Purpose};

/// Its old rows are per job and not per call. So batches leave the same rows, in far less time.
const AGING_WORKERS: usize = 200;

#[derive(Clone, Debug, Deserialize, JobArgs, Serialize)]
#[river(kind = "load")]
struct Load {
    payload: String,
}

/// With one worker, each job is fetched alone. The cost includes storing its outcome.
pub(crate) async fn take() -> Outcome<Vec<Cost>> {
    let server = database::start().await?;
    let pool = server.pool().await?;
    PostgresMigrator::new(pool.clone()).migrate_up().await?;
    let backlog = (0..BACKLOG).map(|_| Load { payload: payload(0) });
    Client::builder(pool.clone()).build()?.insert_many::<Load, _>(backlog).await?;

    database::measure(&server, async |jobs, purpose| {
        run(&pool, jobs, if purpose == Purpose::Aging { AGING_WORKERS } else { 1 }).await
    })
    .await
}

/// Runs at least `jobs` jobs, and returns how many ran.
async fn run(pool: &PgPool, jobs: u64, concurrency: usize) -> Outcome<u64> {
    let ran = Arc::new(AtomicU64::new(0));
    let done = CancellationToken::new();
    let mut workers = Workers::new();
    workers.add_fn({
        let ran = Arc::clone(&ran);
        let done = done.clone();
        move |_: WorkContext, _: Job<Load>| {
            if ran.fetch_add(1, Ordering::Relaxed) + 1 == jobs {
                done.cancel();
            }
            async { Outcome::Ok(WorkOutcome::Complete) }
        }
    })?;

    let client = Client::builder(pool.clone())
        .fetch_cooldown(FETCH_COOLDOWN_MIN)
        .workers(workers)
        .queue("default", QueueConfig::new(concurrency))
        .build()?;
    let mut running = client.start()?;
    done.cancelled().await;
    running.stop().await?;
    Ok(ran.load(Ordering::Relaxed))
}
