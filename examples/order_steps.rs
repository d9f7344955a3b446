//! Fulfills orders as jobs with durable steps: charge the card, wait for a day, and ship. A retry
//! skips the steps that are done, and a cancelled order is refunded.
//!
//! ```text
//! cargo run --example order_steps -- --runtime smol
//! ```

mod common;

use std::collections::BTreeSet;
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
    order.step("charge", |_| shop.call("charged", &reference)).await?;

    // A sleeping job holds no worker. It then starts from the top, and skips the steps above.
    order.sleep("cooling-off", Duration::from_secs(86_400)).await?;

    if order.item == "piano" {
        println!("  {reference}: the piano is sold out, so the order cancels itself");
        bail!(JobError::Cancelled);
    }
    Ok(order.step("ship", |_| shop.call("shipped", &reference)).await?)
}

async fn undo(order: Job<Order>, shop: Arc<Shop>) -> Result<()> {
    let Some(reference) = order.stored::<String>("reference")? else { return Ok(()) };
    if shop.has("charged", &reference) && !shop.has("shipped", &reference) {
        order.step("refund", |_| shop.call("refunded", &reference)).await?;
    }
    Ok(())
}

/// Stands in for a payment provider and a warehouse. A step can run twice, so they ignore a repeated
/// call. Pass `step.idempotency_key()` to a real service for that.
#[derive(Default)]
struct Shop(Mutex<BTreeSet<String>>);

impl Shop {
    async fn call(&self, action: &str, reference: &str) -> Result<()> {
        if self.0.lock().insert(format!("{reference}: {action}")) {
            println!("  {reference}: {action}");
        }
        Ok(())
    }

    fn has(&self, action: &str, reference: &str) -> bool {
        self.0.lock().contains(&format!("{reference}: {action}"))
    }
}

async fn run(rt: impl Runtime) -> Result<()> {
    // A real service uses a `FileStore`, Redis or PostgreSQL, and keeps its workers running.
    let jobs = Jobs::builder(&rt, MemoryStore::new())
        .defaults(|queue| queue.timeout(Duration::from_secs(60))) // Or a hung call keeps its worker.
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
