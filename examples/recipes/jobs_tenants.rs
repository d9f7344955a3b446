// Limits for each tenant, which apply to all instances together. It needs `mtaio-jobs` and `serde`.
//
// Push each job with its tenant as its `group`. All jobs without a group count as one group, so
// they share one set of limits. To find the groups that need attention, call `busiest_groups` and
// `blocked_groups`.

use std::time::Duration;

use mtaio::limit::Rate;
use mtaio_jobs::{Job, JobExt, JobKind, JobQueueBuilder, Jobs};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Delivery {
    url: String,
}

impl JobKind for Delivery {
    const NAME: &str = "delivery";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue
            .max_running(100) // For the whole kind.
            .max_running_per_group(8) // Leaves workers free for other tenants.
            // Counts attempts, including retries.
            .rate_per_group(Rate::per_second(10).expect("a valid rate"))
            .max_jobs_per_group(100_000) // Rejects this tenant's pushes before the queue is full.
            .max_dead_per_group(1_000) // The same for its dead jobs.
            .timeout(Duration::from_secs(30)) // A job that hangs counts toward the limits.
            .max_age(Duration::from_hours(24)) // A snooze uses no attempt, so only this ends it.
    }
}

/// The tenant's server responded with 429. Holds back all of its deliveries, not just this one.
async fn back_off(jobs: &Jobs, job: &Job<Delivery>, retry_after: Duration) -> anyhow::Result<()> {
    // The server can ask for any delay, from none to decades.
    let delay = retry_after.clamp(Duration::from_secs(1), Duration::from_hours(1));
    if let Some(tenant) = job.group() {
        jobs.queue::<Delivery>()?.group(tenant).pause_for(delay).await?;
    }
    Err(job.snooze(delay).into())
}
