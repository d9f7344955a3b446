// A parent job pushes many other jobs, its children, and sends one mail when all of them have
// ended. The parent polls the children's statuses, and snoozes between polls. It needs `mtaio-jobs`
// and `serde`.
//
// - Don't replace the polling with a counter that the children and `on_dead` update. If a child is
//   cancelled or the hook fails, the counter never reaches its total.
// - A child counts as `unknown` if the queue has forgotten it before the parent's next poll. By
//   default, a queue remembers an ended job for a day.
// - A dead child counts as failed, even if you retry it later.
// - Each poll reads all pending children, with their payloads. For more than about 10,000 children,
//   divide them among several parents, and let one more job wait for those parents.
// - Cancelling the parent doesn't cancel its children, and waiting counts toward `max_age`.

use std::sync::Arc;
use std::time::Duration;

use mtaio_jobs::{Job, JobExt, JobKind, JobState, Jobs};
use serde::{Deserialize, Serialize};

struct App {
    jobs: Jobs<Arc<Self>>,
}

#[derive(Serialize, Deserialize)]
struct Import {
    rows: u32,
}
impl JobKind for Import {
    const NAME: &str = "import";
}

#[derive(Serialize, Deserialize)]
struct Row(u32);
impl JobKind for Row {
    const NAME: &str = "row";
}

#[derive(Default, Serialize, Deserialize)]
struct Mail {
    succeeded: u32,
    failed: u32,
    unknown: u32,
}
impl JobKind for Mail {
    const NAME: &str = "mail";
}

async fn import(job: Job<Import>, app: Arc<App>) -> anyhow::Result<()> {
    let jobs = &app.jobs;
    let batch = job
        .step("fan out", async |step| {
            let batch = step.idempotency_key();
            let rows: Vec<_> = (0..job.rows).map(Row).collect();
            jobs.push_all(rows.iter().map(|row| jobs.push(row).id(format!("{batch} {}", row.0))))
                .await?;
            anyhow::Ok(batch)
        })
        .await?;

    let start = || (Vec::from_iter(0..job.rows), Mail::default());
    let (rows, mut mail) = job.cursor()?.unwrap_or_else(start);
    let statuses =
        jobs.queue::<Row>()?.statuses(rows.iter().map(|row| format!("{batch} {row}"))).await?;
    let mut pending = Vec::new();
    for (row, status) in rows.into_iter().zip(statuses) {
        match status.state {
            state if !state.is_final() => pending.push(row),
            JobState::Succeeded => mail.succeeded += 1,
            JobState::Dead | JobState::Cancelled => mail.failed += 1,
            _ => mail.unknown += 1,
        }
    }
    job.checkpoint(&(&pending, &mail)).await?;
    if !pending.is_empty() {
        return Err(job.snooze(Duration::from_secs(10)).into());
    }

    jobs.push(&mail).id(batch).await?;
    Ok(())
}
