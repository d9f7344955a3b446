use std::sync::Arc;
use std::time::Duration;
use anyhow::Result;
use mtaio::cache::LayeredCache;
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobKind, JobQueueBuilder, Jobs};
use mtaio_postgres::PushInTx;
use serde::{Deserialize, Serialize};

struct App { jobs: Jobs<Arc<Self>>, pool: sqlx::PgPool, names: LayeredCache<i64, String> }

#[derive(Serialize, Deserialize)]
struct Invalidate { user: i64 }

impl JobKind for Invalidate {
    const NAME: &str = "invalidate";

    // Retry soon after an outage, and for longer than the cache's TTL of an hour.
    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.backoff(Backoff::constant(Duration::from_secs(5))).max_attempts(1_000)
    }
}

async fn rename(app: &App, user: i64, name: &str) -> Result<()> {
    let mut tx = app.pool.begin().await?;
    sqlx::query("update users set name = $1 where id = $2").bind(name).bind(user).execute(&mut *tx).await?;
    // No id: deduplication would drop the job of the user's next change.
    app.jobs.push(&Invalidate { user }).in_tx(&mut tx).await?;
    tx.commit().await?;

    // Remove the key now too, so that the caller reads its own write.
    if let Err(error) = app.names.remove(&user).await {
        eprintln!("user {user} stays cached until its job runs: {error}");
    }
    Ok(())
}

/// The job's handler.
async fn invalidate(job: Job<Invalidate>, app: Arc<App>) -> Result<()> {
    Ok(app.names.remove(&job.user).await?)
}
