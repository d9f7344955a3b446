use mtaio_jobs::{Job, JobExt, JobKind, Priority, Push};
use serde::{Deserialize, Serialize};

use crate::{AnyError, Webhooks};

/// A test of a customer's URL. It is a kind of its own, so it doesn't wait behind the customer's deliveries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ping {
    pub customer: String,
    pub url: String,
}

impl JobKind for Ping {
    const NAME: &str = "pings";
    // Someone is waiting for the result.
    const PRIORITY: Priority = Priority::High;

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.key(&self.customer)
    }
}

/// A URL that doesn't work is a result, not a reason to retry.
pub(super) async fn send(job: Job<Ping>, hooks: Webhooks) -> Result<(), AnyError> {
    let sent = hooks.client.post(&job.customer, &job.url, None, "ping".to_owned()).await;
    let outcome = sent.map_or_else(|error| error.to_string(), |()| "ok".to_owned());
    Ok(job.set_result(&outcome)?)
}
