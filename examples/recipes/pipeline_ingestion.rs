// Splits files into chunks, embeds the chunks in eight concurrent requests, and inserts them
// through two connections.
//
// To pace the requests and pause after a 429, call a policy inside `embed`. Give that policy the
// retry and the timeout, and remove `.retry(..)` and `try_embed`.
//
// A crash, a failure or a drain timeout can store only part of a file. To resume, make the insert
// idempotent, and store each file's number of chunks with its rows. `read` can then return no
// chunks for a complete file. The report counts that file as filtered.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::Retry;
use mtaio::time::timeout;
use mtaio::{CancellationToken, Runtime};

/// A call that hangs would block the batches behind it.
const LIMIT: Duration = Duration::from_mins(1);

#[derive(Clone)]
struct Chunk {
    path: String,
    number: usize,
    text: String,
}

async fn ingest(
    rt: &impl Runtime,
    paths: Vec<String>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let clock = rt.clone();
    let try_embed = async move |chunks: Vec<Chunk>| {
        let count = chunks.len();
        let results = timeout(&clock, LIMIT, embed(chunks)).await;
        results.unwrap_or_else(|elapsed| (0..count).map(|_| Err(elapsed.into())).collect())
    };
    let clock = rt.clone();
    let try_upsert = async move |rows| timeout(&clock, LIMIT, upsert(rows)).await?;

    let ingestion = pipeline::<anyhow::Error>()
        .then(read)
        .flat_map(|chunks| chunks)
        .batch_each(Batch::size(100).within(Duration::from_secs(1)).concurrency(8), try_embed)
        .named("embed")
        .retry(rt, Retry::builder().max_attempts(10).unless_permanent().build()?)
        .batch(Batch::size(500).within(Duration::from_secs(1)).concurrency(2), try_upsert)
        .named("upsert")
        .build()?;

    let run =
        ingestion.run(rt, stream::iter(paths)).until(stop).drain_within(Duration::from_secs(8));
    let report = run.await.into_result().flatten_err()?;
    println!("{} files stored\n{}", report.delivered, report.stage_table());
    anyhow::ensure!(report.is_complete(), "the ingestion is incomplete: run it again to resume");
    Ok(())
}

async fn read(path: String) -> anyhow::Result<Vec<Chunk>> {
    let text = "The contents of the file.";
    let chunk =
        |(number, text): (usize, &str)| Chunk { path: path.clone(), number, text: text.to_owned() };
    Ok(text.split("\n\n").enumerate().map(chunk).collect())
}

/// One request to your API, behind its rate limiter. Returns one result per chunk.
async fn embed(chunks: Vec<Chunk>) -> Vec<anyhow::Result<(Chunk, Vec<f32>)>> {
    chunks.into_iter().map(|chunk| Ok((chunk, vec![0.0; 768]))).collect()
}

/// Your `INSERT .. ON CONFLICT (path, number) DO UPDATE`.
async fn upsert(_rows: Vec<(Chunk, Vec<f32>)>) -> anyhow::Result<()> {
    Ok(())
}
