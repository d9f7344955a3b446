// Finishes a payment after its client has disconnected. A server can drop a handler at any `await`,
// so a payment could otherwise be charged, but never recorded.
//
// A shutdown doesn't wait for a detached task. A charge that times out can also succeed without
// being recorded. If the work must survive a deploy or a failed call, make it a job, and send an
// idempotency key.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

const LIMIT: Duration = Duration::from_secs(30);

async fn pay(rt: &Tokio, order: u64) -> anyhow::Result<()> {
    let payment = charge_and_record(rt.clone(), order);
    // Log inside the task, since its result is discarded if the caller is cancelled.
    let logged =
        async move { payment.await.inspect_err(|error| eprintln!("order {order}: {error:#}")) };
    rt.spawn_isolated(logged).detach_on_drop().await? // `spawn` would keep the caller's deadline.
}

async fn charge_and_record(rt: Tokio, order: u64) -> anyhow::Result<()> {
    timeout(&rt, LIMIT, charge(order)).await??;
    timeout(&rt, LIMIT, record(order)).await?
}

async fn charge(_order: u64) -> anyhow::Result<()> {
    Ok(()) // Your payment provider.
}

async fn record(_order: u64) -> anyhow::Result<()> {
    Ok(()) // Your database.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    pay(&Tokio::current()?, 7).await
}
