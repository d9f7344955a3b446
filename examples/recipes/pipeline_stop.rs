// A run that stops after a second, and then has 8 s to finish the items in flight.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_tokio::Tokio;

async fn resize(_image: u32) -> anyhow::Result<()> {
    tokio::time::sleep(Duration::from_millis(100)).await; // Your work.
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, rt.sleep(Duration::from_secs(1))); // Or your shutdown signal.

    let images = pipeline::<anyhow::Error>().map_async(Parallel::unordered(4), resize).build()?;
    let run = images.run(&rt, stream::iter(0..1_000)).until(&stop);
    let report = run.drain_within(Duration::from_secs(8)).await.into_result().flatten_err()?;
    assert!(!report.is_complete());
    Ok(())
}
