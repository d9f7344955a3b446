// Records each job's outcome in a table. It needs `mtaio-jobs`, `serde`, `sqlx`, and
// `mtaio-postgres` with its `sqlx-0_9` feature.
//
// A job can run again after a crash, so it can record its outcome twice. Use one table per kind,
// with the job's id as the primary key, and ignore the second insert. `finish_in` also prevents a
// second write, but costs a transaction and an extra call per job. Use `finish_in` for a write that
// has no unique key, such as adding to a balance.
//
// - The table keeps a job's first outcome. Before you retry a dead job, delete its row.
// - A dead job can be missing from the table, because a failed `on_dead` hook isn't retried.

use anyhow::Result;
use mtaio_jobs::{FailedJob, Job, JobKind};
use mtaio_postgres::give_up_if_invalid;
use sqlx::PgPool;

#[derive(serde::Serialize, serde::Deserialize)]
struct Webhook(String);

impl JobKind for Webhook {
    const NAME: &str = "webhook";
}

/// The handler.
async fn deliver(job: Job<Webhook>, pool: PgPool) -> Result<()> {
    post(&job.0).await?;
    // Each retry would post again, so don't retry a row that the table rejects.
    record(&pool, job.id(), None).await.map_err(give_up_if_invalid)
}

/// The `on_dead` hook.
async fn record_failure(job: FailedJob<Webhook>, pool: PgPool) -> Result<()> {
    record(&pool, &job.id, Some(&job.error.replace('\0', ""))).await // PostgreSQL rejects NUL.
}

async fn record(pool: &PgPool, id: &str, error: Option<&str>) -> Result<()> {
    let insert = "insert into outcomes (id, error) values ($1, $2) on conflict do nothing";
    sqlx::query(insert).bind(id).bind(error).execute(pool).await?;
    Ok(())
}

async fn post(_url: &str) -> Result<()> {
    Ok(()) // Your idempotent request.
}
