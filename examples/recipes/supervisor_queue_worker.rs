// A supervised worker that handles each order's error itself. Only a failure of the queue, or a
// panic, causes a restart. It needs the `signal` feature of mtaio-tokio.
//
// If `next_order` hangs on a dead connection, shipping stops silently. Turn on your queue client's
// heartbeats.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio_tokio::{Tokio, shutdown_signal};

const LIMIT: Duration = Duration::from_secs(30); // A supervisor can't tell that a task hangs.

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop)
        .on_end(|end| eprintln!("{}: {}, {:?}", end.name, end.reason, end.next));

    let clock = rt.clone();
    tasks.try_spawn("shipping", move || ship_orders(clock.clone(), stop.clone()));
    tasks.try_spawn_every("price refresh", Duration::from_mins(1), async move || {
        timeout(&rt, LIMIT, fetch_prices()).await?
    })?;

    // Runs until Ctrl-C or SIGTERM, or until a task fails permanently. Tasks get 8 s to finish.
    Ok(tasks.run_until(shutdown_signal()?, Duration::from_secs(8)).await?)
}

async fn ship_orders(rt: Tokio, stop: CancellationToken) -> anyhow::Result<()> {
    while let Some(order) = stop.run_until_cancelled(next_order()).await {
        let order = order?;
        // Don't return this error, or one order that always fails would stop the service.
        if let Err(error) = async { timeout(&rt, LIMIT, ship(order)).await? }.await {
            eprintln!("order {order}: {error:#}");
        }
    }
    Ok(())
}

async fn next_order() -> anyhow::Result<u64> {
    std::future::pending().await // Your queue, which redelivers an unshipped order later.
}

async fn ship(_order: u64) -> anyhow::Result<()> {
    Ok(()) // Your work.
}

async fn fetch_prices() -> anyhow::Result<()> {
    Ok(()) // Your work.
}
