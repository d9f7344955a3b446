//! Removing dead jobs by their age or their number.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join;
use mtaio_jobs::store::{QueueInfo, StoreFuture};
use mtaio_jobs::{GiveUp, Job, JobQueue, JobQueueBuilder, JobState, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::queue::bulk::{Slow, add_dead, ids};
use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::stores::{builder, stores};

const MINUTE: Duration = Duration::from_mins(1);

/// Runs a worker that makes every job a dead job.
async fn work_for(rt: &impl Runtime, queue: &JobQueue<String>, time: Duration) {
    let give_up = async |_: Job<String>| Err::<(), _>(GiveUp::new("no such user"));
    let stop = mtaio::CancellationToken::new();
    let stopping = async {
        rt.sleep(time).await;
        stop.cancel();
    };
    join(queue.run(1, give_up).until(&stop).into_future(), stopping).await.0.into_result().unwrap();
}

#[test]
fn age_counts_from_the_time_of_death() {
    Sim::run(0, |rt| async move {
        for store in stores() {
            let queue = builder("tests").remove_dead_after(30 * MINUTE).build(&rt, store).unwrap();
            for (id, delay) in [("early", 0), ("late", 20)] {
                queue.push(&String::new()).id(id).delay(delay * MINUTE).await.unwrap();
            }
            work_for(&rt, &queue, 29 * MINUTE).await;
            assert_eq!(ids(&queue, JobState::Dead).await, ["early", "late"]);
            work_for(&rt, &queue, 20 * MINUTE).await;
            assert_eq!(ids(&queue, JobState::Dead).await, ["late"]);
            work_for(&rt, &queue, 2 * MINUTE).await;
            assert_eq!(queue.status("late").await.unwrap().state, JobState::Cancelled);
            assert_eq!(queue.stats().dead_removed, 2);
        }
    });
}

#[test]
fn instances_together_keep_exactly_the_newest_dead_jobs() {
    for seed in 0..3 {
        Sim::run(seed, |rt| async move {
            let store = MemoryStore::new();
            let plain = builder("tests").build(&rt, store.clone()).unwrap();
            add_dead(&plain, vec![String::new(); 600]).await;
            let instance = async |head_start: u64| {
                let store = Proxy::with_hook(store.clone(), Slow);
                let queue = builder("tests").remove_dead_above(2).build(&rt, store).unwrap();
                rt.sleep(Duration::from_millis(head_start)).await;
                work_for(&rt, &queue, MINUTE).await;
                queue.stats().dead_removed
            };
            let (first, second) = join(instance(0), instance(500 + 1_000 * seed)).await;
            assert_eq!(ids(&plain, JobState::Dead).await, ["598", "599"]);
            assert_eq!(first + second, 598);
        });
    }
}

#[test]
fn a_short_run_removes_dead_jobs_before_it_ends() {
    Sim::run(0, |rt| async move {
        let queue = builder("tests").remove_dead_above(1).build(&rt, MemoryStore::new()).unwrap();
        add_dead(&queue, vec![String::new(); 3]).await;
        assert_eq!(ids(&queue, JobState::Dead).await, ["2"]);
    });
}

#[test]
fn with_retention_only_an_explicit_limit_rejects_pushes() {
    Sim::run(0, |rt| async move {
        let store = MemoryStore::new();
        let queue = |builder: JobQueueBuilder<String>| builder.build(&rt, store.clone()).unwrap();
        let (plain, value) = (queue(builder("tests")), String::new());
        plain.push_all((0..10_000).map(|_| plain.push(&value))).await.unwrap();
        let give_up = async |_: Job<String>| Err::<(), _>(GiveUp::new("no such user"));
        plain.run(256, give_up).until_idle().await.into_result().unwrap();

        let retaining = builder("tests").remove_dead_after(MINUTE);
        assert!(plain.push(&value).await.unwrap().is_new, "the default limit should be higher");
        let limit =
            |queue: JobQueue<String>| queue.push(&value).into_new_job().unwrap().0.max_dead();
        assert_eq!(limit(plain), 1_000_000);
        assert!(limit(queue(retaining.clone())) > 1_000_000);
        assert!(queue(retaining.clone().max_dead(5)).push(&value).await.unwrap_err().is_full());
        assert!(queue(retaining).push(&value).await.unwrap().is_new);
    });
}

#[derive(Default)]
struct CountsCalls(AtomicUsize);

impl Hook for Arc<CountsCalls> {
    fn around<'a, T: Send + 'a>(
        &'a self,
        _: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.0.fetch_add(1, Ordering::Relaxed);
        next
    }
}

#[test]
fn retention_makes_no_calls_while_nothing_is_due() {
    let calls = |dead: usize, configure: fn(_) -> JobQueueBuilder<String>| {
        Sim::run(0, |rt| async move {
            let hook = Arc::new(CountsCalls::default());
            let store = Proxy::with_hook(MemoryStore::new(), Arc::clone(&hook));
            let queue = configure(builder("tests")).build(&rt, store).unwrap();
            for _ in 0..dead {
                queue.push(&String::new()).await.unwrap();
            }
            work_for(&rt, &queue, 9 * MINUTE).await;
            hook.0.load(Ordering::Relaxed)
        })
    };
    let retaining =
        |queue: JobQueueBuilder<_>| queue.remove_dead_after(60 * MINUTE).remove_dead_above(5);
    assert_eq!(calls(0, retaining), calls(0, |queue| queue));
    // One list and one count tell when the oldest job expires.
    assert_eq!(calls(5, retaining), calls(5, |queue| queue) + 2);
}

#[test]
fn invalid_retention_is_rejected() {
    Sim::run(0, |rt| async move {
        let builder = || builder::<String>("tests");
        for (built, expected) in [
            (
                builder().remove_dead_after(Duration::ZERO).build(&rt, MemoryStore::new()),
                "more than zero",
            ),
            (
                builder().remove_dead_above(5).max_dead(5).build(&rt, MemoryStore::new()),
                "less than `max_dead`",
            ),
        ] {
            let message = built.unwrap_err().to_string();
            assert!(message.contains("remove_dead_") && message.contains(expected), "{message}");
        }
    });
}
