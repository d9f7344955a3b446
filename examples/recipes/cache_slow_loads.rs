// Finishes a load that takes longer than its callers wait, so that a later caller finds the value.
// Set `error_ttl` a little longer than the time between calls.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::time::timeout;
use mtaio::{ConfigError, Runtime, TtlCache};

type Reports = TtlCache<u32, String>;

fn reports(rt: &impl Runtime) -> Result<Reports, ConfigError> {
    let cache = TtlCache::builder(100)
        // Loads that continue without callers can overload the origin. Keep this limit short, or
        // give the loader a concurrency limit with a `max_wait`.
        .finish_loads_within(Duration::from_secs(30))
        .error_ttl(Duration::from_secs(5)); // Or a caller that comes back never sees a failure.
    cache.build(rt)
}

async fn report(reports: &Reports, id: u32) -> anyhow::Result<String> {
    // Not `get_or_load`, whose load always ends with its caller.
    Ok(reports.get_or_refresh(&id, move || build_report(id)).await.flatten_err()?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let reports = reports(&rt)?;

    while timeout(&rt, Duration::from_millis(50), report(&reports, 7)).await.is_err() {
        println!("not ready yet"); // The caller leaves, and comes back later.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    println!("{}", report(&reports, 7).await?);
    assert_eq!(reports.stats().loads, 1);
    Ok(())
}

async fn build_report(id: u32) -> anyhow::Result<String> {
    tokio::time::sleep(Duration::from_millis(200)).await; // Your slow query.
    Ok(format!("report {id}"))
}
