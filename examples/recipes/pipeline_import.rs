// An import that retries each insert for up to two minutes. If the outage lasts longer, the run
// fails. It tries no later batches, so you can resume after the delivered rows.
//
// It also needs the `futures` crate.

use std::io;
use std::time::Duration;

use anyhow::Context;
use futures::{Stream, stream};
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::{Policy, Retry};
use mtaio_tokio::Tokio;

async fn import(rt: Tokio, rows: impl Stream<Item = io::Result<u64>> + Send) -> anyhow::Result<()> {
    let retry = Retry::constant(Duration::from_millis(250))
        .unlimited_attempts()
        .max_time(Duration::from_mins(2));
    // If you add a circuit breaker, give the retry `wait_for_breaker`.
    let policy = Policy::builder(&rt)
        .retry(retry.unless_permanent().build()?)
        .timeout(Duration::from_secs(30))
        .build()?;
    let batch = Batch::size(100).within(Duration::from_secs(1));
    let stages = pipeline::<anyhow::Error>()
        // A source that just ended at an error would look like a complete import.
        .then(async |row: io::Result<u64>| row) // A read error fails the run.
        .batch(batch, async move |rows: Vec<u64>| {
            policy.run(|_attempt| insert(&rows)).await.flatten_err()
        })
        .build()?;

    let report = stages.run(&rt, rows).await;
    let resume = format!("resume after {} rows", report.delivered);
    report.into_result().flatten_err().context(resume).map(drop)
}

async fn insert(rows: &[u64]) -> anyhow::Result<()> {
    // An attempt that timed out may have been committed, so make the insert idempotent. Wrap the
    // errors that a retry can't fix in `GiveUp`.
    println!("inserted {} rows", rows.len()); // Your database.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    import(Tokio::current()?, stream::iter((0..250).map(Ok))).await // Your file.
}
