//! Priorities, readers and waiters that share a queue with its workers.

use std::assert_matches;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use mtaio::time::timeout;
use mtaio_jobs::store::{QueueInfo, StoreError, StoreFuture};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState, Priority, WaitError};
use mtaio_runtime::Runtime;

use super::{Handled, MILLISECOND, MINUTE, SECOND, World, final_state, push};
use crate::support::proxy::{Call, Hook, Proxy};

/// Pushes jobs that take this many milliseconds.
async fn push_many(queue: &JobQueue<String>, count: usize, priority: Priority, millis: u32) {
    let value = millis.to_string();
    queue.push_all((0..count).map(|_| queue.push(&value).priority(priority))).await.unwrap();
}

fn take_time(w: &World, job: Job<String>) -> Handled<'_> {
    Box::pin(async move {
        w.sleep(job.parse::<u32>()? * MILLISECOND).await;
        w.note(format!("{:?}", job.priority()));
        Ok(())
    })
}

fn finished(w: &World, priority: &str) -> usize {
    w.notes().iter().filter(|note| *note == priority).count()
}

pub(crate) async fn slow_overdue_jobs_do_not_hold_up_urgent_ones(w: &World) {
    let queue = w.queue(|queue| queue);
    push_many(&queue, 100, Priority::Low, 30_000).await;
    for (round, workers) in (1..).zip([4, 1]) {
        let test = async {
            w.sleep(2 * MINUTE + 10 * SECOND).await;
            push_many(&queue, 100, Priority::High, 10).await;
            // The running jobs end after 20 s.
            w.sleep(25 * SECOND).await;
            assert_eq!(finished(w, "High"), round * 100, "{workers} workers");
        };
        w.beside(&queue, workers, &|job| take_time(w, job), test).await;
    }
}

pub(crate) async fn a_flood_of_urgent_jobs_starves_no_priority(w: &World) {
    let queue = w.queue(|queue| queue.max_priority_wait(10 * SECOND));
    for (count, priority) in [(400, Priority::High), (100, Priority::Normal), (100, Priority::Low)]
    {
        push_many(&queue, count, priority, 1_000).await;
    }
    w.sleep(10 * SECOND).await;
    for workers in [1, 4, 16] {
        let before = ["Normal", "Low"].map(|priority| finished(w, priority));
        w.beside(&queue, workers, &|job| take_time(w, job), w.sleep(128 * SECOND / workers as u32))
            .await;
        for (priority, before) in ["Normal", "Low"].into_iter().zip(before) {
            let jobs = finished(w, priority) - before;
            assert!(
                (10..=20).contains(&jobs),
                "{priority} ran {jobs} of 128 jobs on {workers} workers"
            );
        }
    }
}

pub(crate) async fn reads_and_commands_do_not_evict_results(w: &World) {
    let queue = w.queue(|queue| queue);
    let admin = w.queue(|queue| queue.max_result_size(1).max_result_bytes(1).remember(MINUTE, 1));
    let handler = |job: Job<String>| async move { Ok(job.set_result(&*job)?) }.boxed();
    for id in ["one", "two"] {
        push(&queue, id).await;
    }
    w.beside(&queue, 1, &handler, w.sleep(SECOND)).await;
    push(&queue, "three").await;
    admin.counts().await.unwrap();
    admin.list(JobState::Succeeded).await.unwrap();
    admin.pause().await.unwrap();
    admin.cancel("three").await.unwrap();
    for id in ["one", "two"] {
        assert_eq!(admin.result::<String>(id).await.unwrap().as_deref(), Some(id));
    }
}

#[derive(Default)]
struct Lookups {
    count: AtomicUsize,
    is_refusing: AtomicBool,
}

impl Hook for Arc<Lookups> {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.count.fetch_add(matches!(call, Call::Find).into(), Ordering::Relaxed);
        if self.is_refusing.load(Ordering::Relaxed) {
            return Box::pin(ready(Err(StoreError::refused("wrong password"))));
        }
        next
    }
}

/// An instance that only waits.
fn observer(w: &World) -> (JobQueue<String>, Arc<Lookups>) {
    let lookups = Arc::new(Lookups::default());
    let store = Proxy::with_hook(Arc::clone(&w.store), Arc::clone(&lookups));
    (JobQueue::builder("jobs").build(&w.sim, store).unwrap(), lookups)
}

pub(crate) async fn waiters_share_their_polls(w: &World) {
    let (queue, (observer, lookups)) = (w.queue(|queue| queue), observer(w));
    let ids: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    queue.push_all(ids.iter().map(|id| queue.push(id).id(id))).await.unwrap();
    // Each job has two waiters, which arrive at different times.
    let waiters = (0..200_u32).zip(ids.iter().cycle()).map(async |(index, id)| {
        w.sleep(index * 7 * MILLISECOND).await;
        final_state(&observer, id).await
    });
    let test = async {
        w.sleep(5 * SECOND).await;
        let before = lookups.count.load(Ordering::Relaxed);
        w.sleep(5 * SECOND).await;
        let polls = lookups.count.load(Ordering::Relaxed) - before;
        assert!((5..=25).contains(&polls), "{polls} polls in 5 s");
        w.beside(&queue, 100, &|job| take_time(w, job), w.sleep(SECOND)).await;
    };
    assert_eq!(join(join_all(waiters), test).await.0, [JobState::Succeeded; 200]);
    let after = lookups.count.load(Ordering::Relaxed);
    w.sleep(MINUTE).await;
    assert_eq!(lookups.count.load(Ordering::Relaxed), after);
}

enum Standby {
    Slow(Duration),
    Unreachable,
}

impl Hook for Standby {
    fn replication_delay(&self) -> Result<Option<Duration>, StoreError> {
        match self {
            Self::Slow(delay) => Ok(Some(*delay)),
            Self::Unreachable => Err(StoreError::unavailable("no standby")),
        }
    }

    fn around<'a, T: Send + 'a>(
        &'a self,
        _: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        next
    }
}

pub(crate) async fn a_slow_standby_does_not_slow_down_the_polls(w: &World) {
    let delay = 300 * MILLISECOND;
    let queue = w.queue(|queue| queue);
    let store = Arc::new(Proxy::with_hook(Arc::clone(&w.store), Standby::Slow(delay)));
    let observer = JobQueue::builder("jobs").build(&w.sim, store).unwrap();

    let waiters = (1..=20_u32).map(async |number| {
        let id = number.to_string();
        push(&queue, &id).await;
        let cancel = async {
            w.sleep(number * 400 * MILLISECOND).await;
            assert!(queue.cancel(&id).await.unwrap());
            w.sim.now()
        };
        let (state, cancelled_at) = join(final_state(&observer, &id), cancel).await;
        assert_eq!(state, JobState::Cancelled);
        w.sim.now() - cancelled_at
    });
    for late in join_all(waiters).await {
        assert!((delay..2 * SECOND).contains(&late), "{late:?}");
    }
}

pub(crate) async fn a_missing_standby_fails_only_the_waiters_of_ended_jobs(w: &World) {
    let queue = w.queue(|queue| queue);
    let store = Arc::new(Proxy::with_hook(Arc::clone(&w.store), Standby::Unreachable));
    let observer = JobQueue::<String>::builder("jobs").build(&w.sim, store).unwrap();
    push(&queue, "ended").await;
    push(&queue, "waiting").await;
    assert!(queue.cancel("ended").await.unwrap());

    let wait = async |id| timeout(&w.sim, 40 * SECOND, observer.wait(id)).await;
    let (ended, waiting) = join(wait("ended"), wait("waiting")).await;
    assert_matches!(ended, Ok(Err(_)));
    assert!(waiting.is_err(), "it should keep waiting, but got {waiting:?}");
}

pub(crate) async fn a_local_outcome_wakes_its_waiter(w: &World) {
    let queue = w.queue(|queue| queue);
    for millis in [3_000, 3_125, 3_250, 3_375] {
        let id = millis.to_string();
        push(&queue, &id).await;
        let test = async {
            let began = w.sim.now();
            assert_eq!(final_state(&queue, &id).await, JobState::Succeeded);
            let late = w.sim.now() - began - millis * MILLISECOND;
            assert!(late < 50 * MILLISECOND, "{late:?}");
        };
        w.beside(&queue, 1, &|job| take_time(w, job), test).await;
    }
}

pub(crate) async fn a_bulk_removal_wakes_its_waiters(w: &World) {
    let queue = w.queue(|queue| queue);
    for millis in [3_000, 3_250] {
        let id = millis.to_string();
        push(&queue, &id).await;
        let remove = async {
            w.sleep(millis * MILLISECOND).await;
            assert_eq!(queue.select(JobState::Waiting).remove().await.unwrap(), 1);
            w.sim.now()
        };
        let (state, removed_at) = join(final_state(&queue, &id), remove).await;
        let late = w.sim.now() - removed_at;
        assert!(state == JobState::Cancelled && late < 50 * MILLISECOND, "{state:?} {late:?}");
    }
}

pub(crate) async fn every_waiter_gets_the_store_error(w: &World) {
    let (observer, lookups) = observer(w);
    push(&observer, "job").await;
    let refuse = async {
        w.sleep(SECOND).await;
        lookups.is_refusing.store(true, Ordering::Relaxed);
    };
    for result in join(join_all([observer.wait("job"), observer.wait("job")]), refuse).await.0 {
        assert_matches!(result, Err(WaitError::Store(StoreError::Refused { .. })));
    }
}
