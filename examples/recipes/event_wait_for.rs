// Waits until an observable's value satisfies a condition. `wait_for` checks the current value
// first.

use std::time::Duration;

use anyhow::Context;
use mtaio::RuntimeExt;
use mtaio::observable::{Observable, Watch};
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

async fn wait_for_quorum(rt: &Tokio, replicas: &mut Watch<u32>) -> anyhow::Result<u32> {
    // Not `== 3`, since a watch can skip values.
    let quorum = replicas.wait_for(|count| *count >= 3);
    let count = timeout(rt, Duration::from_secs(30), quorum).await.context("too few replicas")?;
    Ok(*count.context("the discovery has ended")?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let replicas = Observable::new(0);
    let mut watch = replicas.watch();
    // Your service discovery.
    let discovery = rt.spawn(async move { (1..=5).for_each(|count| replicas.set(count)) });

    println!("{} replicas are up", wait_for_quorum(&rt, &mut watch).await?);
    Ok(discovery.await?)
}
