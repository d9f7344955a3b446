// A burst of edits to a page runs one job. It needs `mtaio-jobs` and `serde`.
//
// Each push replaces the job with the same id, and restarts the delay. If the old job is already
// running, the new job waits for it.

use std::time::Duration;

use mtaio_jobs::{Job, JobExt, JobKind, Push};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Reindex {
    page: u64,
}

impl JobKind for Reindex {
    const NAME: &str = "reindex";

    /// Runs 10 s after the last edit, but at most 5 min after the first.
    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id(self.page).delay(Duration::from_secs(10)).replace_within(Duration::from_mins(5))
    }
}

/// The handler. A replacement has its predecessor's `idempotency_key_with_kind`, so the API would
/// ignore every later edit. A step's key is new for each job, and the same in all of its attempts.
async fn reindex(job: Job<Reindex>, _context: ()) -> anyhow::Result<()> {
    Ok(job.step("upload", |step| upload(job.page, step.idempotency_key())).await?)
}

async fn upload(_page: u64, _key: String) -> anyhow::Result<()> {
    Ok(()) // Your search service. Send the key as the `Idempotency-Key` header.
}
