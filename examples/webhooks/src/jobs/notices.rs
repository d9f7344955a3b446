//! Messages to the operators.

use std::time::Duration;

use mtaio_jobs::{Job, JobKind, Push};
use serde::{Deserialize, Serialize};

use super::Delivery;
use crate::{AnyError, Webhooks};

/// Reports that deliveries to a customer have died.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Alert {
    pub customer: String,
}

impl JobKind for Alert {
    const NAME: &str = "alerts";

    /// A burst of dead deliveries makes one alert: a minute after the last, but at most 15 minutes after the first.
    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id(&self.customer)
            .delay(Duration::from_mins(1))
            .replace_within(Duration::from_mins(15))
    }
}

pub(super) async fn alert(job: Job<Alert>, hooks: Webhooks) -> Result<(), AnyError> {
    let dead = hooks.jobs.queue::<Delivery>()?.group(&job.customer).counts().await?.dead;
    if dead == 0 {
        return Ok(()); // They have been retried or removed in the meantime.
    }
    notify(&hooks, format!("dead deliveries to {}: {dead}", job.customer)).await
}

/// Reports the backlog, once a day.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Digest;

impl JobKind for Digest {
    const NAME: &str = "digests";
}

pub(super) async fn digest(_: Job<Digest>, hooks: Webhooks) -> Result<(), AnyError> {
    let counts = hooks.jobs.queue::<Delivery>()?.counts().await?;
    notify(&hooks, format!("deliveries: {} queued, {} dead", counts.jobs(), counts.dead)).await
}

async fn notify(hooks: &Webhooks, text: String) -> Result<(), AnyError> {
    let Some(url) = &hooks.notify else {
        eprintln!("{text}");
        return Ok(());
    };
    // No customer has an empty name, so this has a circuit breaker of its own.
    hooks.client.post("", url, None, text).await
}
