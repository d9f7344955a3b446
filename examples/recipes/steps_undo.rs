// An order is charged, and shipped an hour later. If a cancellation stops it before it has shipped,
// `undo` refunds the charge. It needs `mtaio-jobs` and `serde`.
//
// A step that crashed or failed is not stored, but it may still have had its effect. So `fulfill`
// first stores a reference, which it sends with each call. `undo` asks the providers what happened
// to that reference.
//
// A call that timed out can reach the provider after the undo. So the undo should also tell the
// provider to reject later calls with that reference.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio_jobs::{FileStore, Job, JobError, JobExt, JobKind, Jobs, UndoExt};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    item: String,
}

impl JobKind for Order {
    const NAME: &str = "order";
}

async fn fulfill(order: Job<Order>, app: Arc<App>) -> Result<()> {
    let reference =
        order.step("reference", async |step| anyhow::Ok(step.idempotency_key())).await?;
    order.step("charge", |_| charge_once(&app, &reference)).await?;
    order.sleep("cooling-off", Duration::from_hours(1)).await?;

    if !order.step("check-stock", |_| app.is_in_stock(&order.item)).await? {
        return Err(JobError::Cancelled.into());
    }
    order.step("ship", |step| app.ship(&reference, step.idempotency_key())).await?;
    Ok(())
}

/// Providers forget keys within about a day, and replay a decline until then. So this asks first,
/// and makes its key from the number of declines.
async fn charge_once(app: &App, reference: &str) -> Result<()> {
    let earlier = app.charges_of(reference).await?;
    if earlier.iter().any(|is_paid| *is_paid) {
        return Ok(());
    }
    app.charge(reference, format!("{reference}/{}", earlier.len())).await
}

async fn undo(order: Job<Order>, app: Arc<App>) -> Result<()> {
    let Some(reference) = order.stored::<String>("reference")? else { return Ok(()) };
    if !app.has_shipped(&reference).await? {
        order
            .step("refund", |step| app.refund_if_charged(&reference, step.idempotency_key()))
            .await?;
    }
    Ok(())
}

fn jobs(rt: &impl mtaio::Runtime, store: FileStore) -> Result<Jobs<Arc<App>>> {
    // Without a timeout, a step that hangs would also block its undo.
    let jobs = Jobs::builder(rt, store).defaults(|queue| queue.timeout(Duration::from_mins(1)));
    Ok(jobs.register(fulfill).on_cancel(undo).build()?)
}

struct App; // Your payment provider and warehouse.

impl App {
    /// Returns whether each charge was paid or declined. It fails while one is pending.
    async fn charges_of(&self, _reference: &str) -> Result<Vec<bool>> {
        Ok(Vec::new())
    }
    /// Return a decline as a `GiveUp`, or each retry of the job tries the card again.
    async fn charge(&self, _reference: &str, _key: String) -> Result<()> {
        Ok(())
    }
    async fn refund_if_charged(&self, _reference: &str, _key: String) -> Result<()> {
        Ok(())
    }
    async fn is_in_stock(&self, _item: &str) -> Result<bool> {
        Ok(true)
    }
    async fn ship(&self, _reference: &str, _key: String) -> Result<()> {
        Ok(())
    }
    async fn has_shipped(&self, _reference: &str) -> Result<bool> {
        Ok(false)
    }
}
