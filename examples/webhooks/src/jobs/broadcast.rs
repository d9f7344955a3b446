use mtaio_jobs::{GiveUp, Job, JobKind, Push, PushAllError, PushError};
use mtaio_postgres::JobsInTx;
use serde::{Deserialize, Serialize};

use super::Delivery;
use crate::{AnyError, Webhooks, postgres};

/// One event for many customers. Each gets a delivery of its own, so they fail and retry separately.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Broadcast {
    pub event: String,
    pub body: String,
    pub recipients: Vec<Recipient>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Recipient {
    pub customer: String,
    pub url: String,
}

impl JobKind for Broadcast {
    const NAME: &str = "broadcasts";

    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push.id(&self.event)
    }
}

impl Broadcast {
    fn deliveries(&self) -> Vec<Delivery> {
        let delivery = |Recipient { customer, url }: &Recipient| Delivery {
            // It is the same in each attempt, so a retry pushes no duplicates.
            event: format!("{}/{customer}", self.event),
            customer: customer.clone(),
            url: url.clone(),
            body: self.body.clone(),
        };
        self.recipients.iter().map(delivery).collect()
    }
}

pub(super) async fn fan_out(job: Job<Broadcast>, hooks: Webhooks) -> Result<(), AnyError> {
    let (jobs, deliveries) = (&hooks.jobs, job.deliveries());
    let pushes: Vec<_> = deliveries.iter().map(|delivery| jobs.push(delivery)).collect();
    let Some(database) = &hooks.database else {
        return jobs.push_all(pushes).await.map(drop).map_err(give_up_if_invalid);
    };
    // The deliveries, their rows and the end of this job commit together.
    let mut connection = database.connection().await?;
    let mut tx = connection.transaction().await?;
    jobs.push_all_in(&mut tx, pushes).await.map_err(give_up_if_invalid)?;
    postgres::record(&tx, &deliveries).await?;
    jobs.finish_in(&mut tx, &job).await?;
    Ok(tx.commit().await?)
}

fn give_up_if_invalid(error: PushAllError) -> AnyError {
    match error.source {
        PushError::Store { .. } => error.into(),
        _ => GiveUp::new(error).into(),
    }
}
