//! Worker concurrency and shutdown.

use std::error::Error;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join;
use mtaio::CancellationToken;
use mtaio::pipeline::Source;
use mtaio_jobs::{Job, RetryAfter};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::{Census, eventually, in_virtual_time, on_every_runtime};
use serde::{Deserialize, Deserializer, Serialize};

use crate::support::stores::{Notes, builder, push, queues, run_calls, stores};

async fn jobs_are_taken_when_a_worker_is_free<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a", "b", "c", "d", "e"]).await;
        let census = Census::default();
        run_calls(&queue, 2, 5, async |_| {
            let _alive = census.enter();
            rt.sleep(Duration::from_millis(3)).await;
            assert!(queue.counts().await.unwrap().running <= 2);
            Ok(())
        })
        .await;
        assert_eq!(census.most(), 2);
    }
}

async fn a_new_job_wakes_an_idle_worker<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        let stop = CancellationToken::new();
        let running = rt.spawn({
            let (queue, stop) = (queue.clone(), stop.clone());
            async move { queue.run(1, async |_job| Ok::<(), String>(())).until(&stop).await }
        });
        for count in 1..4 {
            rt.sleep(Duration::from_millis(5)).await;
            push(&queue, &["a"]).await;
            eventually(&rt, "it has run", || queue.stats().succeeded == count).await;
        }
        stop.cancel();
        assert_eq!(running.await.unwrap().succeeded, 3);
    }
}

async fn a_stop_finishes_running_jobs<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a", "b", "c"]).await;
        let stop = CancellationToken::new();
        let run = queue.run(2, async |_job| {
            stop.cancel();
            rt.sleep(Duration::from_millis(5)).await;
            Ok::<(), String>(())
        });
        let report = run.until(&stop).drain_within(Duration::from_secs(5)).await;
        assert!(report.succeeded >= 1);
        assert_eq!((report.given_back + report.succeeded, report.unconfirmed), (2, 0));
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.jobs(), counts.running), (3 - report.succeeded, 0));
    }
}

async fn jobs_that_outlast_the_drain_are_requeued<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["slow"]).await;
        let stop = CancellationToken::new();
        let run = queue.run(2, async |_job| {
            stop.cancel();
            std::future::pending::<Result<(), String>>().await
        });
        let report = run.until(&stop).drain_within(Duration::from_millis(5)).await;
        assert_eq!((report.given_back, report.unconfirmed), (1, 0));
        run_calls(&queue, 1, 1, async |job| {
            assert_eq!(job.attempt(), 1, "a shutdown should not count as an attempt");
            Ok(())
        })
        .await;
    }
}

async fn a_dropped_run_gives_its_jobs_back<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["slow", "slow"]).await;
        let notes = Notes::default();
        let running = rt.spawn({
            let (queue, notes) = (queue.clone(), notes.clone());
            async move {
                let run = queue.run(2, async |_job: Job<String>| {
                    notes.add("");
                    std::future::pending::<Result<(), String>>().await
                });
                run.await
            }
        });
        eventually(&rt, "both run", || notes.len() == 2).await;
        drop(running);
        let report = run_calls(&queue, 2, 2, async |job| {
            assert_eq!(job.attempt(), 1);
            Ok(())
        });
        assert_eq!(report.await.succeeded, 2);
    }
}

/// Its decoder panics.
#[derive(Debug, PartialEq, Serialize)]
struct Fragile(String);

impl<'de> Deserialize<'de> for Fragile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        assert_ne!(text, "bad", "planted");
        Ok(Self(text))
    }
}

/// Its `Display` implementation panics.
#[derive(Debug)]
struct Mute;

impl fmt::Display for Mute {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("planted")
    }
}

impl Error for Mute {}

async fn a_panic_of_a_decoder_or_an_error_is_a_failed_attempt<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_attempts(2).build(&rt, store).unwrap();
        for value in ["bad", "mute", "good"] {
            queue.push(&Fragile(value.to_owned())).await.unwrap();
        }
        let stop = CancellationToken::new();
        let run = queue.run(
            1,
            async |job: Job<Fragile>| {
                if job.0 == "mute" { Err(Mute) } else { Ok(()) }
            },
        );
        let watch = async {
            while queue.counts().await.unwrap().jobs() > 0 {
                rt.sleep(Duration::from_millis(5)).await;
            }
            stop.cancel();
        };
        let (report, ()) = join(run.until(&stop).into_future(), watch).await;
        assert_eq!((report.succeeded, report.failed, report.given_up), (1, 2, 2), "{report:?}");
        for job in queue.dead(0, 9).await.unwrap() {
            assert!(job.error.starts_with("panicked: ") && job.error.contains("planted"));
        }

        assert_eq!(queue.retry_all().await.unwrap(), 2);
        queue.push(&Fragile("good".to_owned())).await.unwrap();
        let taken = async || queue.take().await.unwrap().unwrap();
        let (first, _first) = taken().await;
        let (second, _second) = taken().await;
        let mut jobs = [first.0.clone(), second.0.clone()];
        jobs.sort();
        assert_eq!(jobs, ["good", "mute"], "the pipeline should get the next job");
    }
}

async fn an_error_can_ask_for_a_pause<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a"]).await;
        let pause = Duration::from_millis(300);
        let times = Mutex::new(Vec::new());
        let stop = CancellationToken::new();
        let run = queue.run(1, async |job: Job<String>| {
            times.lock().unwrap().push(rt.now());
            if job.attempt() == 1 {
                return Err(Box::<dyn Error + Send + Sync>::from(RetryAfter::new(pause, "busy")));
            }
            stop.cancel();
            Ok(())
        });
        assert_eq!(run.until(&stop).await.failed, 1);
        let times = times.into_inner().unwrap();
        assert!(times[1] - times[0] >= pause, "{times:?}");
    }
}

on_every_runtime!(
    seeds = 20;
    a_new_job_wakes_an_idle_worker,
    a_stop_finishes_running_jobs,
    a_dropped_run_gives_its_jobs_back,
    a_panic_of_a_decoder_or_an_error_is_a_failed_attempt,
    an_error_can_ask_for_a_pause,
);

in_virtual_time!(
    seeds = 20;
    jobs_are_taken_when_a_worker_is_free,
    jobs_that_outlast_the_drain_are_requeued,
);
