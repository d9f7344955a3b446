// Keeps state between the calls of a retry and of a periodic task, whose closures are cloned for
// each call. It needs futures.
//
// If a call holds the lock across an await, concurrent calls have to wait for it. That includes the
// calls of a hedge.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use futures::lock::Mutex; // Or tokio's. Both can be held across an await, and survive a panic.
use mtaio::{
    CancellationToken, ConfigError, error::FlattenErr, policy::Retry, supervisor::Supervisor,
    time::timeout,
};
use mtaio_tokio::Tokio;

/// A retry can borrow the mutex. Each attempt uses the next mirror.
async fn download(rt: &Tokio) -> anyhow::Result<String> {
    let mirrors = Mutex::new(["eu.example", "us.example", "asia.example"].into_iter());
    let attempt = async |_attempt| {
        let mirror = mirrors.lock().await.next().context("no mirror is left")?;
        timeout(rt, Duration::from_secs(5), get(mirror)).await?
    };
    Retry::default().run(rt, attempt).await.flatten_err()
}

/// A task needs an `Arc`. Each run continues after the last exported row.
fn start_export(rt: Tokio, tasks: &Supervisor) -> Result<(), ConfigError> {
    let last_id = Arc::new(Mutex::new(0));
    tasks.try_spawn_every("export", Duration::from_mins(1), async move || {
        let mut last_id = last_id.lock().await;
        *last_id = timeout(&rt, Duration::from_secs(30), export_after(*last_id)).await??;
        anyhow::Ok(())
    })
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let tasks = Supervisor::new(&rt, &CancellationToken::new());
    start_export(rt.clone(), &tasks)?;
    println!("{}", download(&rt).await?);
    tasks.shutdown(Duration::from_secs(8)).await?;
    Ok(())
}

// Your calls.
async fn get(mirror: &str) -> anyhow::Result<String> {
    Ok(format!("prices from {mirror}"))
}
async fn export_after(id: u64) -> anyhow::Result<u64> {
    Ok(id + 100)
}
