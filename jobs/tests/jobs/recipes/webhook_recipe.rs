use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use mtaio_jobs::{Job, JobExt, JobKind, JobQueueBuilder, JobState, Jobs};
use serde::{Deserialize, Serialize};

struct App {
    jobs: Jobs<Arc<Self>>,
}

#[derive(Serialize, Deserialize)]
struct Order;

impl JobKind for Order {
    const NAME: &str = "order";
}

/// `order` is the id of the order's job.
#[derive(Serialize, Deserialize)]
struct Signal {
    order: String,
    is_paid: bool,
}

impl JobKind for Signal {
    const NAME: &str = "signal";

    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue.remember(Duration::from_secs(30 * 86_400), 1_000_000)
    }
}

/// Call this in the order's handler. Returns whether it was paid. `window` counts from its push.
async fn wait_for_payment(job: &Job<Order>, app: &App, window: Duration) -> Result<bool> {
    let wait = job.step("payment", async |_| match read(app, job.id()).await? {
        Some(is_paid) => Ok(is_paid),
        None if job.age() < window => Err(job.snooze(window.saturating_sub(job.age())).into()),
        None => signal(app, job.id(), false).await,
    });
    Ok(wait.await?)
}

/// The webhook calls this with `true`. If it gets `false`, the deadline has won: refund.
async fn signal(app: &App, order: &str, is_paid: bool) -> Result<bool> {
    app.jobs.push(&Signal { order: order.to_owned(), is_paid }).id(order).await?;
    read(app, order).await?.context("the signal was removed")
}

async fn read(app: &App, order: &str) -> Result<Option<bool>> {
    let status = app.jobs.queue::<Signal>()?.status(order).await?;
    match &status.payload {
        Some(payload) => Ok(Some(serde_json::from_slice::<Signal>(payload)?.is_paid)),
        None => Ok(status.result()?),
    }
}

/// The handler of signals.
async fn wake(job: Job<Signal>, app: Arc<App>) -> Result<()> {
    let orders = app.jobs.queue::<Order>()?;
    // A running attempt may have missed the signal. Every later one sees it.
    if orders.status(&job.order).await?.state == JobState::Running {
        return Err(job.snooze(Duration::from_secs(1)).into());
    }
    orders.end_snooze(&job.order).await?;
    Ok(job.set_result(&job.is_paid)?)
}
