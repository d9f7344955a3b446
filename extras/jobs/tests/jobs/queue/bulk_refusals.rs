//! Bulk cancellations and removals that the store refuses.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio_jobs::store::{QueueInfo, StoreError, StoreFuture};
use mtaio_jobs::{Job, JobQueue, JobState, MemoryStore, Selection};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use crate::support::proxy::{Call, Hook, Proxy};

const SECOND: Duration = Duration::from_secs(1);

/// Refuses the first command after two seconds, like a server whose password is being changed.
#[derive(Default)]
struct RefusesOnce(AtomicBool);

impl Hook for RefusesOnce {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        if !matches!(call, Call::Control) || self.0.swap(true, Ordering::Relaxed) {
            return next;
        }
        Box::pin(async move {
            queue.rt().sleep(2 * SECOND).await;
            Err(StoreError::refused("wrong password"))
        })
    }
}

/// Applies an action to four waiting jobs, which start while the store is refusing it.
fn spares_started_jobs(action: impl AsyncFn(Selection) -> Result<usize, StoreError>) {
    for seed in 0..10 {
        Sim::run(seed, async |rt| {
            let store = MemoryStore::new();
            let queue = JobQueue::<u32>::builder("tests").build(&rt, store.clone()).unwrap();
            let store = Proxy::with_hook(store, RefusesOnce::default());
            let operator = JobQueue::<u32>::builder("tests").build(&rt, store).unwrap();
            queue.push_all((0..4).map(|_| queue.push(&0))).await.unwrap();

            let work = async {
                rt.sleep(SECOND).await;
                let handler = async |_: Job<u32>| {
                    rt.sleep(60 * SECOND).await;
                    anyhow::Ok(())
                };
                queue.run(4, handler).until_idle().await
            };
            let (report, changed) =
                futures_util::future::join(work, action(operator.select(JobState::Waiting))).await;

            assert_eq!(report.succeeded, 4, "the action returned {changed:?}");
            assert_matches!(changed, Err(StoreError::Refused { .. }));
        });
    }
}

#[test]
fn a_refused_cancellation_fails_and_spares_jobs_that_have_started() {
    spares_started_jobs(async |waiting| waiting.cancel().await);
}

#[test]
fn a_refused_removal_fails_and_spares_jobs_that_have_started() {
    spares_started_jobs(async |waiting| waiting.remove().await);
}
