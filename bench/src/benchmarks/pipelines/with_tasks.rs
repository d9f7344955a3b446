//! Tokio tasks with channels between them: a task for each stage, or for each concurrent call.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::{BATCH, CONCURRENCY, Work, increment, long_tail, sum, wait_once};
use crate::harness::Outcome;

const CAPACITY: usize = 1_024;

pub(super) async fn run(work: Work, items: u64) -> Outcome<Vec<u64>> {
    Ok(match work {
        Work::Trivial => collect(incremented(incremented(incremented(source(items))))).await,
        Work::Concurrent => collect(concurrent(items)).await,
        Work::Batches => collect(batch_sums(source(items))).await,
        Work::Ordered { held } => ordered(items, held).await?,
    })
}

pub(super) async fn collect(mut input: Receiver<u64>) -> Vec<u64> {
    let mut results = Vec::new();
    while input.recv_many(&mut results, CAPACITY).await > 0 {}
    results
}

/// Spawns a task that fills a channel. If it fails, the check of the results notices.
fn stage<T, F>(capacity: usize, task: impl FnOnce(Sender<T>) -> F) -> Receiver<T>
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let (output, receiver) = channel(capacity);
    tokio::spawn(task(output));
    receiver
}

fn source(items: u64) -> Receiver<u64> {
    stage(CAPACITY, async move |output| {
        for item in 0..items {
            output.send(item).await?;
        }
        Ok(())
    })
}

fn incremented(mut input: Receiver<u64>) -> Receiver<u64> {
    stage(CAPACITY, async move |output| {
        while let Some(item) = input.recv().await {
            output.send(increment(item).await).await?;
        }
        Ok(())
    })
}

fn batch_sums(mut input: Receiver<u64>) -> Receiver<u64> {
    stage(CAPACITY, async move |output| {
        loop {
            let mut batch = Vec::with_capacity(BATCH);
            while let room @ 1.. = BATCH - batch.len() {
                if input.recv_many(&mut batch, room).await == 0 {
                    break;
                }
            }
            if batch.is_empty() {
                return Ok(());
            }
            output.send(sum(batch).await).await?;
        }
    })
}

fn concurrent(items: u64) -> Receiver<u64> {
    stage(CAPACITY, async move |output: Sender<u64>| {
        let calls = Arc::new(Semaphore::new(CONCURRENCY));
        for item in 0..items {
            let permit = Arc::clone(&calls).acquire_owned().await?;
            let output = output.clone();
            tokio::spawn(async move {
                let _permit = permit;
                output.send(wait_once(item).await).await
            });
        }
        Ok(())
    })
}

/// The channel keeps the tasks in order. The consumer holds one more while it awaits it.
async fn ordered(items: u64, held: usize) -> Outcome<Vec<u64>> {
    let mut tasks = stage(held - 1, async move |output: Sender<_>| {
        let calls = Arc::new(Semaphore::new(CONCURRENCY));
        for item in 0..items {
            let slot = output.reserve().await?;
            let permit = Arc::clone(&calls).acquire_owned().await?;
            slot.send(tokio::spawn(async move {
                let _permit = permit;
                long_tail(item).await
            }));
        }
        Ok(())
    });

    let mut results = Vec::new();
    while let Some(task) = tasks.recv().await {
        results.push(task.await?);
    }
    Ok(results)
}
