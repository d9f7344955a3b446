// Stores usage records that are billed, so a handler must acknowledge one only after its commit.
// Concurrent requests share an insert. Each acknowledged row is stored exactly once, even if the
// process is killed, or stops during an outage. After a 503, the client sends the same `request_id`
// again.
//
// After a failover, a pool can keep dead connections. Use the options for a handler's pool from the
// guide's page "PostgreSQL".
//
// It also needs `tracing-subscriber`, and `sqlx` with its `postgres` and `runtime-tokio` features.

use std::time::Duration;

use mtaio::batch::{BatchWriter, WriteError};
use mtaio_tokio::Tokio;
use sqlx::PgPool;
use sqlx::postgres::PgDatabaseError;

#[derive(Clone, Debug)]
struct Usage {
    request_id: String,
    units: i64,
}

/// The table is `usage (request_id text primary key, units bigint not null check (units > 0))`.
async fn insert(pool: &PgPool, rows: Vec<Usage>) -> sqlx::Result<()> {
    let sql = "insert into usage (request_id, units)
               select * from unnest($1::text[], $2::bigint[])
               on conflict (request_id) do nothing"; // A retry can repeat a committed insert.
    let (ids, units): (Vec<_>, Vec<_>) =
        rows.into_iter().map(|row| (row.request_id, row.units)).unzip();
    sqlx::query(sql).bind(ids).bind(units).execute(pool).await?;
    Ok(())
}

/// Accepts the SQLSTATE classes for invalid data and a violated constraint, and a key that is too
/// large for its index. A server that stops for wraparound also reports 54000, which is an outage.
fn is_invalid(error: &sqlx::Error) -> bool {
    let error = error.as_database_error().and_then(|error| error.try_downcast_ref());
    error.is_some_and(|error: &PgDatabaseError| {
        let routine = error.routine().unwrap_or_default(); // The message may be translated.
        let is_of_index = routine.starts_with("index_form_tuple") || routine.starts_with("_bt_");
        let code = error.code();
        // A row whose partition doesn't exist yet counts as invalid, so create partitions ahead of
        // time. If a trigger rejects rows with `RAISE EXCEPTION`, add the class `P0`. Otherwise,
        // such a row blocks the writer until its `write` ends. So does a value that is too large for
        // an index other than a B-tree, so limit its length first.
        code.starts_with("22") || code.starts_with("23") || (code == "54000" && is_of_index)
    })
}

fn usage_writer(rt: &Tokio, pool: PgPool) -> anyhow::Result<BatchWriter<Usage>> {
    let builder = BatchWriter::builder(rt, 1_000).name("usage");
    Ok(builder.build(async move |rows| insert(&pool, rows).await, is_invalid)?)
}

/// Call this from your handlers. Respond with a 422 if the error `is_invalid`, and else with a 503.
async fn record(usage: &BatchWriter<Usage>, row: Usage) -> Result<(), WriteError> {
    usage.write(row, Duration::from_secs(2)).await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let rt = Tokio::current()?;
    let usage = usage_writer(&rt, PgPool::connect("postgres://localhost/shop").await?)?;

    let recorded = record(&usage, Usage { request_id: "8e03978e".into(), units: 3 }).await;
    let written = usage.shutdown(Duration::from_secs(5)).await;
    recorded?;
    Ok(written?)
}
