//! A store that cancels large calls, as PostgreSQL does after `statement_timeout`.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::time::timeout;
use mtaio_jobs::store::{End, Ended, QueueInfo, StoreError, StoreFuture};
use mtaio_jobs::{Job, JobExt, JobQueue, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::stores::builder;

const SECOND: Duration = Duration::from_secs(1);

/// Fails calls with more than 30 outcomes or updates, or more than 1.5 MB of results.
struct Impatient;

impl Hook for Impatient {
    fn check_outcomes(&self, outcomes: &[Ended]) -> Result<(), StoreError> {
        let bytes = outcomes.iter().map(|ended| match &ended.end {
            End::Succeeded { result, .. } => result.len(),
            _ => 0,
        });
        let fits = outcomes.len() <= 30 && bytes.sum::<usize>() <= 1_500_000;
        if fits { Ok(()) } else { Err(StoreError::unavailable("timeout")) }
    }

    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            queue.rt().sleep(SECOND / 100).await;
            if matches!(call, Call::Update(updates) if updates.len() > 30) {
                return Err(StoreError::unavailable("timeout"));
            }
            next.await
        })
    }
}

async fn queue_with(rt: &Sim, jobs: usize) -> JobQueue<u32> {
    let queue =
        builder("tests").build(rt, Proxy::with_hook(MemoryStore::new(), Impatient)).unwrap();
    queue.push_all((0..jobs).map(|_| queue.push(&0))).await.unwrap();
    queue
}

#[test]
fn many_jobs_can_store_steps_keep_their_leases_and_fail_together() {
    Sim::run(0, |rt| async move {
        let queue = queue_with(&rt, 300).await;
        let outage = rt.now() + 40 * SECOND;
        let run = queue.run(300, async |job: Job<u32>| {
            job.step("begin", async |_| anyhow::Ok(())).await?;
            rt.sleep_until(outage).await;
            anyhow::ensure!(job.attempt() > 1, "down");
            Ok(())
        });
        let report = timeout(&rt, 60 * SECOND, run.until_empty().into_future()).await.unwrap();
        assert_eq!((report.failed, report.succeeded, report.lost), (300, 300, 0));
    });
}

#[test]
fn a_shutdown_releases_all_jobs() {
    Sim::run(0, |rt| async move {
        let queue = queue_with(&rt, 200).await;
        let stop = CancellationToken::new();
        let run = queue.run(200, async |_: Job<u32>| {
            stop.cancel();
            rt.sleep(60 * SECOND).await;
            anyhow::Ok(())
        });
        assert_eq!(run.until(&stop).drain_within(5 * SECOND).await.unconfirmed, 0);
        assert_eq!(queue.counts().await.unwrap().waiting, 200);
    });
}

#[test]
fn large_results_are_split_between_calls() {
    Sim::run(0, |rt| async move {
        let queue = queue_with(&rt, 30).await;
        let run = queue.run(30, async |job: Job<u32>| job.set_result(&"x".repeat(60_000)));
        assert_eq!(run.until_empty().await.succeeded, 30);
        assert_eq!(queue.stats().store_errors, 0);
    });
}
