// Sets one limit for the items in all stages together, which bounds the memory of large items.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::policy::{Policy, Retry};
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    // A download that hangs would stop the run once nine segments are waiting behind it.
    let policy = Policy::builder(&rt)
        .retry(Retry::builder().unless_permanent().build()?)
        .timeout(Duration::from_mins(1))
        .build()?;
    let video = pipeline::<anyhow::Error>()
        .map_async(Parallel::ordered(4).lookahead(10), async move |segment| {
            policy.run(|_attempt| download(segment)).await.flatten_err()
        })
        .map_async(Parallel::ordered(3).lookahead(10), encode)
        .then(append)
        .build()?;

    // At most ten segments are in memory, and none is appended after one that has failed.
    let run = video.run(&rt, stream::iter(0..100)).max_in_flight(10)?;
    run.await.into_result().flatten_err().map(drop)
}

async fn download(segment: u8) -> anyhow::Result<Vec<u8>> {
    Ok(vec![segment; 1024]) // Your request.
}

async fn encode(raw: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    Ok(raw) // Your encoder.
}

async fn append(_encoded: Vec<u8>) -> anyhow::Result<()> {
    Ok(()) // Your file.
}
