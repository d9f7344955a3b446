// The smallest service with durable jobs. It needs `mtaio-jobs`, `mtaio-smol` and `serde`.
//
// `push` returns once the job is stored. A job that fails is retried, even after a crash. So a job
// can run more than once.

use std::time::Duration;

use mtaio_jobs::{FileStore, Job, JobKind, Jobs};

#[derive(serde::Serialize, serde::Deserialize)]
struct Receipt {
    order: u64,
}

impl JobKind for Receipt {
    const NAME: &str = "receipt";
}

async fn send(receipt: Job<Receipt>, _context: ()) -> anyhow::Result<()> {
    println!("sending the receipt for order {}", receipt.order);
    Ok(())
}

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs failed attempts and dead jobs.
    mtaio_smol::block_on(async |rt| {
        let jobs = Jobs::builder(&rt, FileStore::open("jobs.db")?)
            // A job that hangs is retried too.
            .defaults(|queue| queue.timeout(Duration::from_mins(1)))
            .register(send)
            .build()?;
        jobs.push(&Receipt { order: 17 }).id("order-17").await?; // The id deduplicates pushes.
        jobs.workers(16, ()).await.into_result()?; // Runs until you stop the process.
        Ok(())
    })?
}
