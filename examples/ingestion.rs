//! An ingestion: it splits files into chunks, embeds them with a flaky, rate-limited API, and
//! inserts them through a small connection pool. It is stopped halfway, and then resumes.
//!
//! With a real API and database, give each call a timeout, or a call that hangs blocks the batches
//! behind it. To pause after a 429, call a policy inside `embed`, and move the retry into it.
//!
//! ```text
//! cargo run --example ingestion -- --runtime smol
//! ```

mod common;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::Retry;
use mtaio::{DynRuntime, RuntimeExt};

const FILES: u32 = 20;
const CHUNKS_PER_FILE: u32 = 50;

/// The number of a file, and of a chunk in it.
type ChunkId = (u32, u32);

#[derive(Clone)]
struct Chunk {
    id: ChunkId,
    text: String,
}

type Row = (ChunkId, Vec<f32>);

async fn run(rt: DynRuntime) -> Result<()> {
    let api = Arc::new(Api::new(&rt)?);
    let database = Arc::new(Database::new(&rt)?);
    let writer = Arc::clone(&database);

    let ingestion = pipeline::<anyhow::Error>()
        .flat_map(split)
        .named("split")
        .batch_each(Batch::size(25).concurrency(4), async move |chunks| api.embed(chunks).await)
        .named("embed")
        .retry(&rt, Retry::builder().max_attempts(10).unless_permanent().build()?)
        .batch(Batch::size(100).concurrency(2), async move |rows| writer.upsert(rows).await)
        .named("insert")
        .build()?;

    // The time limit stands in for Ctrl-C, for which you would write `.until(&stop)`.
    let run = ingestion.run(&rt, stream::iter(database.missing_files()));
    let run = run.within(Duration::from_millis(100)).drain_within(Duration::from_secs(30));
    let report = run.await.into_result().flatten_err()?;
    println!("stopped after {} files", report.delivered);

    let run = ingestion.run(&rt, stream::iter(database.missing_files()));
    let report = run.await.into_result().flatten_err()?;
    println!("resumed with {} files\n{}", report.delivered, report.stage_table());
    println!("stored {} rows", database.rows().len());
    Ok(())
}

fn split(file: u32) -> impl Iterator<Item = Chunk> {
    (0..CHUNKS_PER_FILE).map(move |n| Chunk { id: (file, n), text: format!("paragraph {n}") })
}

/// Stands in for an embedding API, which fails every fifth request.
struct Api {
    rt: DynRuntime,
    quota: RateLimiter,
    requests: AtomicU32,
}

impl Api {
    fn new(rt: &DynRuntime) -> Result<Self> {
        let quota = RateLimiter::new(rt, Rate::per_second(200)?, 4)?;
        Ok(Self { rt: rt.clone(), quota, requests: AtomicU32::new(0) })
    }

    /// Returns one result per chunk.
    async fn embed(&self, chunks: Vec<Chunk>) -> Vec<Result<Row>> {
        if let Err(error) = self.request().await {
            return chunks.iter().map(|_| Err(anyhow!("{error:#}"))).collect();
        }
        chunks.into_iter().map(|chunk| Ok((chunk.id, vec![chunk.text.len() as f32]))).collect()
    }

    async fn request(&self) -> Result<()> {
        self.quota.acquire().await?;
        self.rt.sleep(Duration::from_millis(30)).await;
        if self.requests.fetch_add(1, Ordering::Relaxed) % 5 == 4 {
            return Err(io::Error::from(io::ErrorKind::ConnectionReset).into());
        }
        Ok(())
    }
}

/// Stands in for a table and a pool of two connections.
struct Database {
    rt: DynRuntime,
    pool: ConcurrencyLimiter,
    rows: Mutex<BTreeMap<ChunkId, Vec<f32>>>,
}

impl Database {
    fn new(rt: &DynRuntime) -> Result<Self> {
        Ok(Self { rt: rt.clone(), pool: ConcurrencyLimiter::new(rt, 2)?, rows: Mutex::default() })
    }

    /// An upsert, because a file that was interrupted by a crash is sent again in full.
    async fn upsert(&self, rows: Vec<Row>) -> Result<()> {
        let _connection = self.pool.acquire().await?;
        self.rt.sleep(Duration::from_millis(10)).await;
        self.rows().extend(rows);
        Ok(())
    }

    /// The files that lack at least one chunk.
    fn missing_files(&self) -> Vec<u32> {
        let rows = self.rows();
        (0..FILES).filter(|file| split(*file).any(|chunk| !rows.contains_key(&chunk.id))).collect()
    }

    fn rows(&self) -> MutexGuard<'_, BTreeMap<ChunkId, Vec<f32>>> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn main() -> Result<()> {
    common::block_on(run)
}
