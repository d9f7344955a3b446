//! An import that fetches rows concurrently, and writes them in timed batches to a slow sink.

use std::convert::Infallible;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio_tokio::Tokio;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const ROWS: u64 = 2_000;

const FETCHES: usize = 16;
const FETCH_TIME: Duration = Duration::from_millis(2);

const BATCH: usize = 500;
const WITHIN: Duration = Duration::from_millis(10);
/// Several times [`WITHIN`], whatever the size of the batch.
const WRITE_TIME: Duration = Duration::from_millis(50);

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("timed batch behind a slow sink, per row", || Ok(benchmark(host)));
}

fn benchmark(host: &TokioHost) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = checked(host, move |rows| with_pipeline(rt.clone(), rows));
    let in_one_task = checked(host, |rows| write_in_chunks(fetched(rows)));

    Benchmark::new(ours)
        .operations(ROWS)
        .max_rounds(7)
        .peer("`chunks_timeout` behind a channel", Some(Target::Wall(1.2)), checked(host, spawned))
        .peer("`chunks_timeout` in one task", None, in_one_task)
}

/// Fails unless `import` writes every row once, in order.
fn checked<F>(host: &TokioHost, import: impl Fn(u64) -> F + 'static) -> Side
where
    F: Future<Output = Outcome<Vec<Vec<u64>>>> + Send + 'static,
{
    host.side(move |rows| {
        let batches = import(rows);
        async move {
            let is_right = batches.await?.into_iter().flatten().eq(0..rows);
            if is_right { Ok(()) } else { Err("a side wrote the wrong rows".into()) }
        }
    })
}

async fn with_pipeline(rt: Tokio, rows: u64) -> Outcome<Vec<Vec<u64>>> {
    let batch = Batch::size(BATCH).within(WITHIN);
    let import = pipeline::<Infallible>()
        .map_async(Parallel::ordered(FETCHES), async |row: u64| {
            Ok::<_, Infallible>(fetch(row).await)
        })
        .batch(batch, async |rows: Vec<u64>| Ok::<_, Infallible>(write(rows).await))
        .build()?;

    let (batches, report) = import.run(&rt, stream::iter(0..rows)).collect().await;
    Ok(report.into_result().map(|_| batches)?)
}

/// Fetches in a task of its own, which carries on during a write.
async fn spawned(rows: u64) -> Outcome<Vec<Vec<u64>>> {
    let (sender, receiver) = mpsc::channel(BATCH);
    let fetcher = tokio::spawn(async move {
        let mut fetched = fetched(rows);
        while let Some(row) = fetched.next().await {
            sender.send(row).await?;
        }
        Outcome::Ok(())
    });

    let batches = write_in_chunks(ReceiverStream::new(receiver)).await;
    fetcher.await??;
    batches
}

fn fetched(rows: u64) -> impl Stream<Item = u64> + Unpin {
    stream::iter(0..rows).map(fetch).buffered(FETCHES)
}

async fn write_in_chunks(rows: impl Stream<Item = u64>) -> Outcome<Vec<Vec<u64>>> {
    // `tokio_stream::StreamExt` shares most of its names with `futures::StreamExt`.
    let chunks = tokio_stream::StreamExt::chunks_timeout(rows, BATCH, WITHIN);
    Ok(chunks.then(write).collect().await)
}

async fn fetch(row: u64) -> u64 {
    sleep(FETCH_TIME).await;
    row
}

async fn write(batch: Vec<u64>) -> Vec<u64> {
    sleep(WRITE_TIME).await;
    batch
}
