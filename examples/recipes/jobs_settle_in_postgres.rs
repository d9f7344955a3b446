// An order in PostgreSQL waits for its payment, although no job waits. It needs `mtaio-jobs`,
// `serde`, `sqlx`, and `mtaio-postgres` with its `sqlx-0_9` feature.
//
// Placing an order pushes a `Settle` job that is due at the deadline, and the webhook pushes
// another `Settle` job. Whichever job locks the order's row first decides whether the order was
// paid. That holds even if the webhook arrives late or twice.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio_jobs::{Job, JobKind, Jobs};
use mtaio_postgres::{PushInTx, give_up_if_invalid};
use serde::{Deserialize, Serialize};

struct App {
    jobs: Jobs<Arc<Self>>,
    pool: sqlx::PgPool,
}

/// The webhook pushes this with `is_paid: true`.
#[derive(Serialize, Deserialize)]
struct Settle {
    order: i64,
    is_paid: bool,
}
impl JobKind for Settle {
    const NAME: &str = "settle";
}

#[derive(Debug, Serialize, Deserialize)]
enum Action {
    RequestPayment(i64),
    Ship(i64),
    Restock(i64),
    Refund(i64),
}
impl JobKind for Action {
    const NAME: &str = "action";
}

async fn place_order(app: &App, order: i64, window: Duration) -> Result<()> {
    let mut tx = app.pool.begin().await?;
    sqlx::query("insert into orders (id, state) values ($1, 'open')")
        .bind(order)
        .execute(&mut *tx)
        .await?;
    app.jobs.push(&Action::RequestPayment(order)).in_tx(&mut tx).await?;
    app.jobs.push(&Settle { order, is_paid: false }).delay(window).in_tx(&mut tx).await?;
    Ok(tx.commit().await?)
}

/// The handler. A row that violates a constraint makes its job a dead job, without retries.
async fn settle(job: Job<Settle>, app: Arc<App>) -> Result<()> {
    update_order(&job, &app).await.map_err(give_up_if_invalid)
}

async fn update_order(job: &Settle, app: &App) -> Result<()> {
    let mut tx = app.pool.begin().await?;
    let select = sqlx::query_scalar("select state from orders where id = $1 for update");
    let state: String = select.bind(job.order).fetch_one(&mut *tx).await?;
    let (state, action) = match (state.as_str(), job.is_paid) {
        ("open", true) => ("paid", Action::Ship(job.order)),
        ("open", false) => ("expired", Action::Restock(job.order)),
        ("expired", true) => ("refunded", Action::Refund(job.order)),
        _ => return Ok(()),
    };
    let update = sqlx::query("update orders set state = $1 where id = $2");
    update.bind(state).bind(job.order).execute(&mut *tx).await?;
    app.jobs.push(&action).in_tx(&mut tx).await?;
    Ok(tx.commit().await?)
}
