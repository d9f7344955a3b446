// Two loops that can be spawned without "implementation is not general enough". It needs futures.
//
// Don't add `move` to a closure that adds to a total. The code then compiles, but the closure
// changes a copy of your variable, so the total stays 0.

use std::pin::pin;

use futures::{StreamExt as _, stream};
use mtaio::StreamExt as _;
use mtaio::pipeline::pipeline;
use mtaio_tokio::Tokio;

async fn stream_total() -> anyhow::Result<u64> {
    let mut sum = 0;
    let mut sizes = pin!(stream::iter(1..=3).map_async(2, async |n: u64| n * 2)?);
    while let Some(size) = sizes.next().await {
        let size = size?;
        // Await your own work in this block, so that the other calls keep running.
        sizes.as_mut().beside(async { sum += size }).await;
    }
    Ok(sum)
}

async fn pipeline_total(rt: Tokio) -> anyhow::Result<u64> {
    let mut sum = 0;
    let sizes = pipeline::<std::io::Error>().map(|n: u64| n * 2).build()?.boxed();
    let run = sizes.run(&rt, stream::iter(1..=3)).for_each(|size| {
        sum += size; // The block can't change `sum`. To add after an await, use an atomic.
        async {}
    });
    drop(run.await.into_result()?);
    Ok(sum)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    assert_eq!(tokio::spawn(stream_total()).await??, 12);
    assert_eq!(tokio::spawn(pipeline_total(Tokio::current()?)).await??, 12);
    Ok(())
}
