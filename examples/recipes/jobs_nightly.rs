// A report at 03:00 every night, which one of several instances writes. It needs `serde`,
// `tracing-subscriber`, `mtaio-jobs` with `schedule`, `mtaio-redis` with `jobs`, and `mtaio-tokio`
// with `net` and `signal`.

use std::time::{Duration, SystemTime};

use mtaio::ResourceScope;
use mtaio_jobs::{Job, JobKind, Jobs, Overlap};
use mtaio_redis::RedisNode;
use mtaio_redis::jobs::RedisJobs;
use mtaio_tokio::{Tokio, shutdown_signal};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Report {
    until: SystemTime,
}

impl JobKind for Report {
    const NAME: &str = "report";
}

async fn write(report: Job<Report>, _context: ()) -> anyhow::Result<()> {
    println!("until {:?}", report.until); // Your idempotent work.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs failed attempts and dead jobs.
    let rt = Tokio::current()?;
    // Run Redis with `appendonly yes`. Otherwise, its crash silently loses the latest jobs.
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let jobs = Jobs::builder(&rt, RedisJobs::new(&node)).register(write).build()?;
    let signal = shutdown_signal()?;

    // At 03:00 Berlin time, until the workers begin to shut down.
    let nightly = jobs
        .schedule("0 3 * * *", |time| Report { until: time })?
        .time_zone("Europe/Berlin")
        // Only the latest report matters. If each run has its own work, as in billing, use `Queue`.
        .overlap(Overlap::Skip)
        .timeout(Duration::from_hours(1));
    let service = ResourceScope::new(&rt).run(async |scope| {
        scope.add_task("workers", |stop| jobs.workers(4, ()).schedule(nightly).until(&stop));
        scope.serve_until(signal, Duration::from_secs(9)).await;
    });
    Ok(service.await.into_value()?)
}
