// A pipeline that processes a queue's jobs in several stages. It needs `mtaio-jobs`,
// `tracing-subscriber`, and `mtaio-tokio` with its `signal` feature.
//
// Push jobs through a clone of `images`. To push from another process, use a shared store. A job
// that the pipeline sets aside becomes a dead job.
//
// If a job times out in a batch stage, the pipeline drops the whole batch, and the other jobs of
// that batch are retried too. A pipeline's stages don't run in a `job` span.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio_jobs::{FileStore, Job, JobQueue};
use mtaio_tokio::{Tokio, shutdown_signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs failed attempts and dead jobs.
    let rt = Tokio::current()?;
    let images = JobQueue::<String>::builder("images")
        .timeout(Duration::from_mins(5)) // For all stages, and the waits between them.
        .build(&rt, FileStore::open("jobs.db")?)?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, shutdown_signal()?);

    let resize = pipeline::<std::io::Error>()
        .filter(|job: &Job<String>| job.ends_with(".png"))
        .map_async(Parallel::unordered(8), async |job: Job<String>| fetch(&job).await)
        .map_async(Parallel::unordered(2), async |image: Vec<u8>| store(image).await)
        .build()?;
    let serving = resize.serve(&rt, &images).until(&stop).drain_within(Duration::from_secs(8));
    let report = serving.await.into_result()?;
    println!("{} images", report.finished);
    Ok(())
}

async fn fetch(url: &str) -> std::io::Result<Vec<u8>> {
    Ok(url.into()) // Your client.
}

async fn store(image: Vec<u8>) -> std::io::Result<()> {
    println!("{} bytes", image.len()); // Your idempotent write.
    Ok(())
}
