// An export that reports its progress and its result, and stops when it is cancelled. It needs
// `mtaio-jobs` and `serde`.

use anyhow::{Context, ensure};
use mtaio_jobs::{Job, JobExt, JobKind, JobState, Jobs};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Export {
    account: u64,
}

impl JobKind for Export {
    const NAME: &str = "export";
}

/// The handler.
async fn export(job: Job<Export>, _context: ()) -> anyhow::Result<()> {
    for page in 1..=100 {
        ensure!(!job.is_cancelled(), "cancelled at page {page}");
        write_page(job.account, page).await?;
        job.set_progress(f64::from(page) / 100.0);
    }
    job.set_result(&format!("/exports/{}.csv", job.account))?;
    Ok(())
}

/// For a progress bar.
async fn progress(jobs: &Jobs, id: &str) -> anyhow::Result<(JobState, Option<f64>)> {
    let status = jobs.queue::<Export>()?.status(id).await?;
    Ok((status.state, status.progress))
}

/// For a caller that needs the result. It waits through all retries, or until its deadline,
/// which doesn't cancel the job.
async fn export_now(jobs: &Jobs, account: u64) -> anyhow::Result<String> {
    let receipt = jobs.push(&Export { account }).await?;
    let status = jobs.queue::<Export>()?.wait(&receipt.id).await?.into_result()?;
    status.result()?.context("the export has no URL")
}

async fn write_page(_account: u64, _page: u32) -> anyhow::Result<()> {
    Ok(()) // Your idempotent work.
}
