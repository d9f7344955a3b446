use std::time::Duration;

use mtaio_jobs::{Job, JobKind, JobQueueBuilder, JobState, Priority, Push};
use serde::{Deserialize, Serialize};

use super::Delivery;
use crate::{AnyError, Webhooks};

/// Retries all dead deliveries of a customer who has fixed their server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replay {
    pub customer: String,
}

impl JobKind for Replay {
    const NAME: &str = "replays";
    const PRIORITY: Priority = Priority::Low;

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        // A replay can be slow, so the cap keeps replays from filling the pool.
        queue.max_running(2).timeout(Duration::from_mins(30))
    }

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        // Several requests in a row make one job, and a later request makes a new one.
        push.id(&self.customer).replace()
    }
}

pub(super) async fn retry_dead(job: Job<Replay>, hooks: Webhooks) -> Result<(), AnyError> {
    let dead = hooks.jobs.queue::<Delivery>()?.select(JobState::Dead);
    dead.group(&job.customer).retry().await?;
    Ok(())
}
