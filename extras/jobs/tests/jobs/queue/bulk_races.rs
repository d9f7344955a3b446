//! Bulk cancellations and removals while workers are running.

use std::time::Duration;

use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;

use crate::queue::bulk::Slow;
use crate::support::proxy::Proxy;
use crate::support::stores::{Notes, builder};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// A queue for the workers, and the same queue for an operator whose calls take a second.
fn worker_and_operator(rt: &Sim) -> (JobQueue<u32>, JobQueue<u32>) {
    let store = MemoryStore::new();
    let queue = builder("tests").backoff(Backoff::constant(HOUR)).build(rt, store.clone());
    (queue.unwrap(), builder("tests").build(rt, Proxy::with_hook(store, Slow)).unwrap())
}

#[test]
fn an_action_on_waiting_jobs_spares_those_that_have_started() {
    for removes in [false, true] {
        Sim::run(0, |rt| async move {
            let (queue, operator) = worker_and_operator(&rt);
            queue.push_all((0..100).map(|_| queue.push(&0))).await.unwrap();
            let waiting = operator.select(JobState::Waiting);
            let action = rt.spawn(async move {
                if removes { waiting.remove().await } else { waiting.cancel().await }
            });

            // The action has listed the jobs and checked them again.
            rt.sleep(SECOND * 5 / 2).await;
            let credits = Notes::default();
            let transfer = async |job: Job<u32>| {
                job.step("debit", async |_| anyhow::Ok(())).await?;
                rt.sleep(10 * SECOND).await;
                credits.add(job.id());
                anyhow::Ok(())
            };
            let summary = queue.run(16, transfer).until_idle().await.into_result().unwrap();
            assert_eq!((summary.succeeded, credits.len()), (16, 16));
            assert_eq!(action.await.unwrap().unwrap(), 84);
        });
    }
}

#[test]
fn cancel_all_starts_no_job_behind_a_stuck_key() {
    for is_head_newest in [false, true] {
        Sim::run(0, |rt| async move {
            let (queue, operator) = worker_and_operator(&rt);
            let push = |delay| queue.push(&0).key("ada").group("acme").delay(delay);
            let head = if is_head_newest { 1_499 } else { 0 };
            let delays = (0..1_500).map(|job| if job == head { Duration::ZERO } else { SECOND });
            queue.push_all(delays.map(push)).await.unwrap();

            let timer = rt.sleep(5 * SECOND);
            let action = rt.spawn(async move {
                timer.await;
                operator.group("acme").cancel_all().await
            });
            let report = queue.run(4, async |_: Job<u32>| Err::<(), _>("down")).until_empty().await;
            assert_eq!(report.failed, 1, "only the head of the key may run");
            assert_eq!(action.await.unwrap().unwrap(), 1_500);
        });
    }
}
