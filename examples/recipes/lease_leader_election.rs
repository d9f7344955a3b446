// Elects a leader. Start this program twice against one server, and then stop the leader. It needs
// `mtaio-redis`, and the `net` and `signal` features of `mtaio-tokio`.

use std::time::Duration;

use mtaio::lease::Lease;
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_tokio::{Tokio, shutdown_signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs a server that can't be reached.
    let rt = Tokio::current()?;
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let leader = Lease::builder(&node, "invoices").build(&rt)?;

    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    let token = stop.clone();
    let term = move |fence| lead(rt.clone(), token.clone(), fence);
    tasks.try_spawn("invoices", leader.leading(&stop, term));
    Ok(tasks.run_until(shutdown_signal()?, Duration::from_secs(8)).await?)
}

/// Runs on one instance at a time.
async fn lead(rt: Tokio, stop: CancellationToken, fence: u64) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        // A leader that hangs keeps its lease, so no other instance would take over.
        let sent = timeout(&rt, Duration::from_secs(30), send_invoices(fence)).await;
        match sent.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(true) => {}
            // Returning releases the lease. The next leader gets a new token.
            Ok(false) => anyhow::bail!("the database rejected fencing token {fence}"),
            Err(error) => eprintln!("the invoices were not sent: {error:#}"),
        }
        stop.run_until_cancelled(rt.sleep(Duration::from_mins(1))).await;
    }
    Ok(())
}

/// Your work. It returns `false` if your database rejects the fencing token.
async fn send_invoices(fence: u64) -> anyhow::Result<bool> {
    println!("sending invoices with fencing token {fence}");
    Ok(true)
}
