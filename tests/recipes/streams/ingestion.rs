//! An ingestion of more files than its stages can hold. Each file has one chunk.

#![allow(dead_code, reason = "only a real API and table would read the chunks")]

use mtaio::time::Deadline;
use mtaio_tokio::Tokio;

use crate::support::{Capacity, Fault, SECOND, Service, finish};

recipe!("examples/recipes/pipeline_ingestion.rs", read, embed, upsert);

const DISK: Service = Service("disk");
const API: Service = Service("api");
/// Its argument is the number of rows.
const DATABASE: Service = Service("database");

const FILES: u64 = 8_000;

async fn read(path: String) -> anyhow::Result<Vec<Chunk>> {
    DISK.call(0).await?;
    _read(path).await
}

async fn embed(chunks: Vec<Chunk>) -> Vec<anyhow::Result<(Chunk, Vec<f32>)>> {
    match API.call(0).await {
        Ok(()) => _embed(chunks).await,
        Err(error) => chunks.iter().map(|_| Err(anyhow::anyhow!("{error:#}"))).collect(),
    }
}

async fn upsert(rows: Vec<(Chunk, Vec<f32>)>) -> anyhow::Result<()> {
    DATABASE.call(rows.len() as u64).await
}

#[tokio::test(start_paused = true)]
async fn every_chunk_is_stored_although_requests_hang_or_fail() {
    API.hang_once();
    API.inject(Fault::Fail, 20..=22);
    API.inject(Fault::Hang, 40..=40);
    ingest_all().await.unwrap();
    assert_eq!(DATABASE.succeeded().iter().sum::<u64>(), FILES);
}

#[tokio::test(start_paused = true)]
async fn an_insert_that_hangs_fails_the_run() {
    DATABASE.hang_once();
    let error = ingest_all().await.unwrap_err();
    assert!(error.is::<mtaio::time::Elapsed>(), "{error:#}");
}

#[tokio::test(start_paused = true)]
async fn an_ingestion_that_a_deadline_stops_is_an_error() {
    API.start_incident(Fault::Delay(SECOND));
    let deadline = Deadline::after(&Tokio::current().unwrap(), 2 * SECOND);
    deadline.attach(ingest_all()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_read_that_hangs_does_not_prevent_a_stop() {
    DISK.inject(Fault::Hang, 2..=2);
    let rt = Tokio::current().unwrap();
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, tokio::time::sleep(5 * SECOND));

    finish(ingest(&rt, vec!["a".into(), "b".into()], &stop)).await.unwrap_err();
    assert_eq!(DATABASE.succeeded(), [1]);
}

#[tokio::test(start_paused = true)]
async fn no_request_times_out_at_an_api_that_takes_half_of_the_concurrent_calls() {
    API.set_capacity(Capacity { concurrency: 4, latency: 2 * SECOND });
    ingest_all().await.unwrap();
    assert_eq!(API.called(), API.succeeded());
    assert_eq!(DATABASE.succeeded().iter().sum::<u64>(), FILES);
}

#[tokio::test(start_paused = true)]
async fn it_keeps_up_when_each_call_takes_ten_times_within() {
    // The API takes 80 chunks a second, and the disk and the database 100.
    DISK.set_capacity(Capacity { concurrency: 1, latency: SECOND / 100 });
    API.set_capacity(Capacity { concurrency: 8, latency: 10 * SECOND });
    DATABASE.set_capacity(Capacity { concurrency: 2, latency: 10 * SECOND });

    let start = tokio::time::Instant::now();
    ingest_all().await.unwrap();
    // The API needs 100 s. Then the last request and two inserts can follow each other.
    assert!(start.elapsed() <= 130 * SECOND, "it took {:?}", start.elapsed());
    assert_eq!(DATABASE.succeeded().iter().sum::<u64>(), FILES);
}

async fn ingest_all() -> anyhow::Result<()> {
    let paths = (0..FILES).map(|file| file.to_string()).collect();
    finish(ingest(&Tokio::current()?, paths, &CancellationToken::new())).await
}
