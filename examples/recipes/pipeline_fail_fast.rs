// Returns at the first error, without waiting for the other calls. Use this if partial output is
// useless, as when converting a video.
//
// It also needs the `futures` crate.

use std::future::pending;
use std::time::Duration;

use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::time::timeout;
use mtaio_tokio::Tokio;

async fn convert(rt: &Tokio, segments: u32) -> anyhow::Result<u64> {
    let clock = rt.clone();
    let try_upload =
        async move |segment| timeout(&clock, Duration::from_mins(5), upload(segment)).await?;
    let video = pipeline::<anyhow::Error>()
        .map_async(Parallel::ordered(4), encode)
        .then(try_upload)
        .build()?;

    let report = video.run(rt, stream::iter(0..segments)).abort_at_failure().await;
    Ok(report.into_result().flatten_err()?.delivered)
}

async fn encode(segment: u32) -> anyhow::Result<u32> {
    anyhow::ensure!(segment != 2, "segment {segment} is corrupt"); // Your encoder.
    Ok(segment)
}

async fn upload(_segment: u32) -> anyhow::Result<()> {
    pending().await // Your upload. This one never ends.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let error = convert(&Tokio::current()?, 100).await.unwrap_err();
    assert_eq!(error.to_string(), "segment 2 is corrupt");
    Ok(())
}
