// Credits a bonus exactly once, by finishing the job in the transaction that writes it. It needs
// `mtaio-jobs`, `mtaio-postgres`, serde and sqlx. If you don't use `Jobs`, call
// `PostgresJobs::finish_in`.

use std::sync::Arc;

use mtaio_jobs::{Job, JobKind, Jobs};
use mtaio_postgres::{JobsInTx, give_up_if_invalid};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

struct App {
    jobs: Jobs<Arc<App>>,
    pool: PgPool,
}

#[derive(Serialize, Deserialize)]
struct Bonus {
    account: i64,
}

impl JobKind for Bonus {
    const NAME: &str = "bonuses";
}

/// The handler. A row that violates a constraint makes its job a dead job, without retries.
async fn credit(job: Job<Bonus>, app: Arc<App>) -> anyhow::Result<()> {
    add_points(&job, &app).await.map_err(give_up_if_invalid)
}

async fn add_points(job: &Job<Bonus>, app: &App) -> anyhow::Result<()> {
    let mut tx = app.pool.begin().await?;
    let update = sqlx::query("update accounts set points = points + 100 where id = $1");
    update.bind(job.account).execute(&mut *tx).await?;
    app.jobs.finish_in(&mut tx, job).await?;
    Ok(tx.commit().await?)
}
