use std::time::Duration;

use anyhow::Context;
use mtaio::queue::BatchWriter;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;
use sqlx::PgPool;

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

/// The SQLSTATE classes for invalid data, a violated constraint and a value that is too large.
fn is_invalid(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.is_some_and(|code| ["22", "23", "54"].iter().any(|class| code.starts_with(class)))
}

fn usage_writer(rt: &Tokio, pool: PgPool) -> anyhow::Result<BatchWriter<Usage>> {
    let writer = BatchWriter::builder(rt, 1_000)
        .name("usage")
        .max_retry_time(None)
        .on_discard(|rows, error| save_for_repair(&rows, &mtaio::with_causes(error).to_string()))
        .build(async move |rows| insert(&pool, rows).await, is_invalid)?;
    Ok(writer)
}

fn save_for_repair(rows: &[Usage], reason: &str) {
    eprintln!("not stored ({reason}): {rows:?}"); // Your log or file. The writer waits for it.
}

/// Call this from your handlers, and respond with a 503 if it fails.
async fn record(rt: &Tokio, usage: &BatchWriter<Usage>, row: Usage) -> anyhow::Result<()> {
    let put = timeout(rt, Duration::from_secs(2), usage.put(row)).await;
    Ok(put.context("too many usage records are pending")??)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let rt = Tokio::current()?;
    let usage = usage_writer(&rt, PgPool::connect("postgres://localhost/shop").await?)?;

    let recorded = record(&rt, &usage, Usage { request_id: "8e03978e".into(), units: 3 }).await;
    let written = usage.shutdown(Duration::from_secs(5)).await;
    recorded.and(written.map_err(Into::into))
}
