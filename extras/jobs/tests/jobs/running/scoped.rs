//! Workers as a task of a scope, which gives their token a deadline.

use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use mtaio::scope::ScopeError;
use mtaio::{CancellationToken, ResourceScope, Runtime, RuntimeExt};
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{in_virtual_time, on_every_runtime};

use crate::support::proxy::Proxy;
use crate::support::stores::{push, queues, run_calls};

const SECOND: Duration = Duration::from_secs(1);

/// A job that takes this many seconds.
#[derive(serde::Serialize, serde::Deserialize)]
struct Work(u32);

impl JobKind for Work {
    const NAME: &str = "work";
}

/// Starts the jobs, and shuts down a second later. Returns the result and the time that this took.
async fn shut_down<R: Runtime>(
    rt: &R,
    store: &Proxy,
    lengths: &[u32],
    (budget, drain): (Duration, Option<Duration>),
    at_signal: impl FnOnce(),
) -> (Jobs<R>, Result<(), ScopeError>, Duration) {
    let work = async |job: Job<Work>, rt: R| -> Result<()> {
        rt.sleep(job.0 * SECOND).await;
        Ok(())
    };
    let jobs = Jobs::builder(rt, store.clone()).register(work).build().unwrap();
    for &length in lengths {
        jobs.push(&Work(length)).await.unwrap();
    }

    let signal_at = rt.now() + SECOND;
    let signal = async {
        rt.sleep_until(signal_at).await;
        at_signal();
    };
    let service = ResourceScope::new(rt).run(async |scope| {
        scope.add_task("workers", |stop| {
            let workers = jobs.workers(4, rt.clone()).until(&stop);
            if let Some(drain) = drain { workers.drain_within(drain) } else { workers }
        });
        scope.serve_until(signal, budget).await;
    });
    let result = service.await.into_value();
    (jobs, result, rt.now() - signal_at)
}

async fn slow_jobs_finish_and_hung_ones_are_released_in_time<R: Runtime>(rt: R) {
    // The token's deadline is at nine tenths of the budget.
    for (budget, drain, succeeded, expected) in [
        (20 * SECOND, None, 1, 17_000),
        (20 * SECOND, Some(60 * SECOND), 1, 17_000),
        (20 * SECOND, Some(3 * SECOND), 0, 3_000),
        (SECOND, None, 0, 450),
    ] {
        let store = Proxy::new(MemoryStore::new());
        let slow_store = || store.state().take_delay = SECOND / 4;
        let (jobs, result, took) =
            shut_down(&rt, &store, &[16, 9_999], (budget, drain), slow_store).await;
        result.unwrap();
        assert!((expected + 250..expected + 270).contains(&took.as_millis()), "{took:?}");

        let queue = jobs.queue::<Work>().unwrap();
        let counts = queue.counts().await.unwrap();
        assert_eq!(queue.stats().succeeded, succeeded);
        assert_eq!((counts.waiting, counts.running), (2 - succeeded, 0));
    }
}

#[test]
fn outcomes_that_are_not_stored_fail_the_scope() {
    for length in [2, 9_999] {
        Sim::explore(Explore::new().seeds(0..10), async |rt| {
            let store = Proxy::new(MemoryStore::new());
            let outage = || store.state().error = Some(|| StoreError::unavailable("it is down"));
            let (_, result, _) =
                shut_down(&rt, &store, &[length], (9 * SECOND, None), outage).await;
            let error = result.unwrap_err().to_string();
            assert!(error.contains("`workers`") && error.contains("outcomes of 1 job"), "{error}");
        });
    }
}

#[test]
fn a_store_that_hangs_fails_the_scope_within_its_budget() {
    Sim::explore(Explore::new().seeds(0..10).allow_leaks(), async |rt| {
        let store = Proxy::new(MemoryStore::new());
        let hang = || store.state().take_delay = 9_999 * SECOND;
        let (_, result, took) = shut_down(&rt, &store, &[2], (9 * SECOND, None), hang).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains("`workers`") && took <= 9 * SECOND, "{error} after {took:?}");
    });
}

#[test]
fn workers_that_cannot_start_end_the_service() {
    Sim::run(0, async |rt| {
        let jobs = Jobs::builder(&rt, MemoryStore::new());
        let jobs = jobs.register(async |_: Job<Work>, (): ()| anyhow::Ok(())).build().unwrap();
        let service = ResourceScope::new(&rt).run(async |scope| {
            scope.add_task("workers", |stop| jobs.workers(0, ()).until(&stop));
            scope.serve_until(pending(), 9 * SECOND).await;
        });
        let error = anyhow::Error::from(service.await.into_value().unwrap_err());
        assert!(format!("{error:#}").contains("invalid `workers`: 0"), "{error:#}");
    });
}

async fn a_lone_queue_releases_its_hung_job<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["hangs"]).await;
        let started = CancellationToken::new();
        let service = ResourceScope::new(&rt).run(async |scope| {
            let queue = queue.clone();
            let signal = started.cancelled();
            let hang = move |_: Job<String>| {
                started.cancel();
                pending::<Result<()>>()
            };
            scope.add_task("workers", |stop| async move {
                // With a short drain, the budget can be long enough for an overloaded machine.
                queue.run(1, hang).until(&stop).drain_within(SECOND / 100).await
            });
            scope.serve_until(signal, 600 * SECOND).await;
        });
        service.await.into_value().unwrap();

        run_calls(&queue, 1, 1, async |job| {
            assert_eq!(job.attempt(), 1, "a shutdown should not count as an attempt");
            Ok(())
        })
        .await;
    }
}

in_virtual_time!(slow_jobs_finish_and_hung_ones_are_released_in_time);
on_every_runtime!(a_lone_queue_releases_its_hung_job);
