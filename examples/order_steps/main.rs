//! Fulfills orders as jobs with durable steps: charge the card, wait for a day, and ship. A retry
//! skips the steps that are done, and a cancelled order is refunded.
//!
//! ```text
//! cargo run -p order-steps --example order_steps -- --runtime smol
//! ```

#[path = "../common/mod.rs"]
mod common;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use mtaio::Runtime;
use mtaio_jobs::{Job, JobError, JobExt, JobKind, Jobs, MemoryStore, UndoExt};
use parking_lot::Mutex;

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    item: String,
}

impl JobKind for Order {
    const NAME: &str = "order";
}

async fn fulfill(order: Job<Order>, shop: Arc<Shop>) -> Result<()> {
    // Stored first, so that `undo` can find a charge even if a crash interrupts its step.
    let reference = order.step("reference", async |_| anyhow::Ok(order.id().to_owned())).await?;
    order.step("charge", |_| charge_once(&shop, &reference)).await?;

    // A sleeping job holds no worker. It then starts from the top, and skips the steps above.
    order.sleep("cooling-off", Duration::from_hours(24)).await?;

    if order.item == "piano" {
        println!("  {reference}: the piano is sold out, so the order cancels itself");
        bail!(JobError::Cancelled);
    }
    Ok(order.step("ship", |step| shop.call("shipped", &reference, step.idempotency_key())).await?)
}

/// Providers forget idempotency keys within about a day, and replay a decline until then. So this
/// asks first, and makes its key from the number of declines.
async fn charge_once(shop: &Shop, reference: &str) -> Result<()> {
    let earlier = shop.charges_of(reference);
    if earlier.iter().any(|is_paid| *is_paid) {
        return Ok(());
    }
    shop.call("charged", reference, format!("{reference}/{}", earlier.len())).await
}

async fn undo(order: Job<Order>, shop: Arc<Shop>) -> Result<()> {
    let Some(reference) = order.stored::<String>("reference")? else { return Ok(()) };
    let is_settled = shop.has("shipped", &reference) || shop.has("refunded", &reference);
    if shop.has("charged", &reference) && !is_settled {
        order
            .step("refund", |step| shop.call("refunded", &reference, step.idempotency_key()))
            .await?;
    }
    Ok(())
}

/// Stands in for a payment provider and a warehouse. A step can run twice, so they ignore a call
/// whose idempotency key they know.
#[derive(Default)]
struct Shop(Mutex<BTreeMap<String, String>>);

impl Shop {
    async fn call(&self, action: &str, reference: &str, key: String) -> Result<()> {
        if self.0.lock().insert(key, format!("{reference}: {action}")).is_none() {
            println!("  {reference}: {action}");
        }
        Ok(())
    }

    /// Returns whether each charge was paid or declined. This shop declines none.
    fn charges_of(&self, reference: &str) -> Vec<bool> {
        Vec::from_iter(self.has("charged", reference).then_some(true))
    }

    fn has(&self, action: &str, reference: &str) -> bool {
        self.0.lock().values().any(|call| *call == format!("{reference}: {action}"))
    }
}

async fn run(rt: impl Runtime) -> Result<()> {
    // A real service uses a `FileStore`, Redis or PostgreSQL, and keeps its workers running.
    let jobs = Jobs::builder(&rt, MemoryStore::new())
        .defaults(|queue| queue.timeout(Duration::from_mins(1))) // Or a hung call keeps its worker.
        .register(fulfill)
        .on_cancel(undo)
        .build()?;
    let orders = jobs.queue::<Order>()?;
    let shop = Arc::new(Shop::default());

    println!("three orders arrive, and wait for a day before they ship");
    for (id, item) in [("order 1", "lamp"), ("order 2", "desk"), ("order 3", "piano")] {
        jobs.push(&Order { item: item.into() }).id(id).await?;
    }
    jobs.workers(1, Arc::clone(&shop)).until_idle().await.into_result()?;

    println!("a customer cancels order 1, and we end the wait of the others");
    orders.cancel("order 1").await?;
    orders.run_now("order 2").await?;
    orders.run_now("order 3").await?;
    jobs.workers(1, shop).until_empty().await.into_result()?;
    Ok(())
}

fn main() -> Result<()> {
    common::block_on(run)
}
