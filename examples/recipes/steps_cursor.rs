// A long loop that resumes at its last checkpoint. It needs `mtaio-jobs`.
//
// After a crash, the work since the last checkpoint runs again, so make that work idempotent. A job
// has only one cursor, which its `on_cancel` handler shares. For two loops, make the cursor an enum
// with a variant for each loop.

use mtaio_jobs::{Job, JobExt};

async fn export(job: Job<u64>) -> anyhow::Result<()> {
    for page in job.cursor()?.unwrap_or(0)..*job {
        println!("exporting page {page}");
        job.checkpoint(&(page + 1)).await?;
    }
    Ok(())
}
