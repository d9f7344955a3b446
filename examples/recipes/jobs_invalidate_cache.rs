// A cache invalidation that survives a crash, because a job that commits with the row's change does
// the removal. It needs `mtaio-jobs`, `serde`, `sqlx`, and `mtaio-postgres` with its `sqlx-0_9`
// feature.
//
// Keep the backoff short. The worker's cache replays a failed removal as soon as the cache server
// is back, but it forgets that removal in a restart. Readers then get the old value until the job's
// next attempt.
//
// During a cache outage, each job stays in the queue for up to 70 minutes, and is retried every
// 10 s if the workers keep up. The default `max_jobs` is enough for about 230 writes per second.
//
// With replicas, `remove` succeeds even while one replica is down, and the job ends. If the process
// then crashes, that replica can keep the old value. Still, don't make the job wait for `replayed`,
// because the queue would fill up while one replica is down.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio::cache::LayeredCache;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobKind, JobQueueBuilder, Jobs};
use mtaio_postgres::PushInTx;
use serde::{Deserialize, Serialize};

struct App {
    jobs: Jobs<Arc<Self>>,
    pool: sqlx::PgPool,
    names: LayeredCache<i64, String>,
}

#[derive(Serialize, Deserialize)]
struct Invalidate {
    user: i64,
}

impl JobKind for Invalidate {
    const NAME: &str = "invalidate";

    // The handler ends the job by its age, so the attempts have no limit.
    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        let backoff =
            Backoff::exponential(Duration::from_secs(5)).with_max(Duration::from_secs(10));
        queue.backoff(backoff).max_attempts(u32::MAX)
    }
}

/// The job's handler.
async fn invalidate(job: Job<Invalidate>, app: Arc<App>) -> Result<()> {
    match app.names.remove(&job.user).await {
        // The cache's TTL of an hour has passed. Don't leave a dead job: at `max_dead`, they would
        // make every push fail.
        Err(error) if job.age() > Duration::from_mins(70) => {
            eprintln!("user {} has expired instead: {error}", job.user);
        }
        removed => removed?,
    }
    Ok(())
}

async fn rename(app: &App, user: i64, name: &str) -> Result<()> {
    let mut tx = app.pool.begin().await?;
    sqlx::query("update users set name = $1 where id = $2")
        .bind(name)
        .bind(user)
        .execute(&mut *tx)
        .await?;
    // No id: deduplication would drop the job of the user's next change.
    app.jobs.push(&Invalidate { user }).in_tx(&mut tx).await?;
    tx.commit().await?;

    // Remove the key now too, so that the caller reads its own write.
    if let Err(error) = app.names.remove(&user).await {
        eprintln!("user {user} stays cached until its job runs: {error}");
    }
    Ok(())
}
