// Follows a chain of blocks, or any other numbered feed. The checkpoint is the number of the first
// block that isn't stored yet. The indexer fetches ten blocks concurrently, and commits them in
// order. So an outage, a stop or a crash causes no gap, and its drain can be short.
//
// It retries a call for up to ten minutes, and then exits with its error. Return a `GiveUp` for a
// block that can never be fetched or stored. Alert when the process exits. A `Supervisor` would
// hide the outage, because a task that fails this slowly never reaches the default restart limit.
//
// It also needs `futures`, `tracing-subscriber`, and the `signal` feature of `mtaio-tokio`.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::Context;
use futures::stream;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Batch, IncompleteRun, Parallel, PipelineError, pipeline};
use mtaio::policy::{Policy, Retry};
use mtaio::{CancellationToken, GiveUp, Runtime, RuntimeExt};
use mtaio_tokio::{Tokio, shutdown_signal};

const SECOND: Duration = Duration::from_secs(1);

async fn follow(rt: &impl Runtime, stop: &CancellationToken) -> anyhow::Result<()> {
    let retry = Retry::builder().unlimited_attempts().max_time(600 * SECOND);
    let retry = retry.max_retry_after(600 * SECOND).unless_permanent().log_errors().build()?;
    let policy = Policy::builder(rt).retry(retry).timeout(30 * SECOND).build()?;

    let loading = stop.run_until_cancelled(policy.run(|_attempt| load_checkpoint()));
    let Some(checkpoint) = loading.await else { return Ok(()) };
    let checkpoint = checkpoint.flatten_err().context("can't load the checkpoint")?;

    // Wait for new blocks in the source, which a stop drops. A stage would delay the drain.
    let numbers = stream::try_unfold((checkpoint, 0), async |(next, mut end)| {
        while next >= end {
            rt.sleep(SECOND).await;
            end = policy.run(|_attempt| count_blocks()).await.flatten_err()?;
        }
        anyhow::Ok(Some((next, (next + 1, end))))
    });

    let fetch = policy.wrap(fetch);
    let try_fetch = async move |number: anyhow::Result<u64>| {
        let number = number.context("can't count the blocks")?;
        fetch(number).await.flatten_err().with_context(|| format!("can't fetch block {number}"))
    };
    let commit = policy.wrap(commit);
    let try_commit = async move |blocks| commit(blocks).await.flatten_err().context("can't commit");
    let indexer = pipeline::<anyhow::Error>()
        // The lookahead keeps the fetches going while one fetch or commit hangs for 30 s, at up to
        // 65 blocks a second. Lower it if your blocks are large.
        .map_async(Parallel::ordered(10).lookahead(2_000), try_fetch)
        .batch(Batch::size(100).within(SECOND), try_commit)
        .build()?;

    let report = indexer.run(rt, numbers).until(stop).drain_within(Duration::from_secs(8)).await;
    match report.into_result() {
        // A restart fetches the dropped blocks again.
        Err(PipelineError::Incomplete(IncompleteRun::DrainTimedOut { .. })) => Ok(()),
        result => result.flatten_err().map(drop),
    }
}

async fn commit(mut blocks: Vec<(u64, String)>) -> anyhow::Result<()> {
    // Keep both checks below, and lock the checkpoint for the whole transaction. A commit that
    // timed out can still succeed, even after a restart. It must never lower the checkpoint.
    let transaction = begin().await?;
    let checkpoint = transaction.checkpoint;

    // A database failover can lose commits. Only a restart fetches those blocks again.
    anyhow::ensure!(blocks[0].0 <= checkpoint, GiveUp::new("the database has lost blocks"));
    // A commit that timed out may have succeeded after all.
    blocks.retain(|(number, _)| *number >= checkpoint);
    store(transaction, blocks).await
}

// Your database.
static NEXT_BLOCK: AtomicU64 = AtomicU64::new(0);
struct Transaction {
    checkpoint: u64,
}

async fn load_checkpoint() -> anyhow::Result<u64> {
    Ok(NEXT_BLOCK.load(SeqCst)) // The number of the first block that isn't stored.
}

async fn begin() -> anyhow::Result<Transaction> {
    // Begin a transaction, and lock the checkpoint with `SELECT .. FOR UPDATE`.
    Ok(Transaction { checkpoint: NEXT_BLOCK.load(SeqCst) })
}

async fn store(transaction: Transaction, blocks: Vec<(u64, String)>) -> anyhow::Result<()> {
    // Insert the blocks, if any are left. Then advance the checkpoint, and commit.
    NEXT_BLOCK.store(transaction.checkpoint + blocks.len() as u64, SeqCst);
    Ok(())
}

async fn count_blocks() -> anyhow::Result<u64> {
    Ok(250) // The number of your source's newest final block, plus one.
}

async fn fetch(number: u64) -> anyhow::Result<(u64, String)> {
    Ok((number, "the block".to_owned())) // Your request.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Logs the retries.
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, shutdown_signal()?);
    follow(&rt, &stop).await
}
