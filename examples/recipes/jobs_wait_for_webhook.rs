// An order waits for its payment until a deadline, without occupying a worker. It needs
// `mtaio-jobs`, `serde` and `serde_json`.
//
// The payment arrives as a webhook, which pushes a second job: the signal. At the deadline, the
// order pushes its own signal, which says "not paid". Both signals have the same id, so only the
// first is stored. That signal decides whether the order was paid.
//
// - Once a signal is forgotten, `signal` accepts a late payment, which is then never refunded. So
//   `remember` must keep signals for longer than the wait and the webhook's retries, and must allow
//   enough ids. Don't cancel or remove signals.
// - `signal` also accepts a payment for a cancelled order. To refund it, store a step before the
//   wait, because `on_cancel` runs only for jobs with a step. In `on_cancel`, call `signal(..,
//   false)`, and refund the payment if that call returns `true`.
// - If the order's job runs late, as in a backlog, a late payment still counts.
// - Don't set `expire_after` on the orders, because an order could expire while it waits. Waiting
//   also counts toward `max_age`.
// - Don't wake the order with `run_now` instead. That call does nothing while the order's job is
//   running. And if the webhook arrives twice, the second call ends the order's next sleep.
// - The order waits by snoozing, and a signal ends any snooze. Use `sleep` for the order's other
//   delays.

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
        queue.remember(Duration::from_hours(30 * 24), 1_000_000)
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
