//! Failures and dead jobs.

use std::error::Error;
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::{GiveUp, Job};
use mtaio_runtime::Runtime;
use mtaio_test::on_every_runtime;

use crate::support::stores::{Notes, builder, push, queues, run_calls, stores};

async fn a_failed_job_is_retried_and_then_dead<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_attempts(3).build(&rt, store).unwrap();
        queue.push(&"bad".to_owned()).id("a").await.unwrap();
        let notes = Notes::default();
        let report = run_calls(&queue, 2, 3, async |job| {
            notes.add(format!("{:?}", job.last_error()));
            if job.attempt() == 2 {
                panic!("attempt {}", job.attempt());
            }
            Err(format!("attempt {}", job.attempt()))
        });
        let report = report.await;
        assert_eq!((report.failed, report.given_up), (2, 1));
        let errors = ["None", "Some(\"attempt 1\")", "Some(\"panicked: attempt 2\")"];
        assert_eq!(notes.all(), errors);
        let dead = queue.dead(0, 10).await.unwrap();
        assert_eq!(dead.len(), 1);
        assert_eq!((dead[0].id.as_str(), dead[0].attempts), ("a", 3));
        assert_eq!(dead[0].error, "attempt 3");
        assert_eq!(queue.decode(&dead[0]).unwrap(), "bad");
        assert!(!queue.push(&"bad".to_owned()).id("a").await.unwrap().is_new);
    }
}

async fn an_error_can_end_the_attempts<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a"]).await;
        let stop = CancellationToken::new();
        let run = queue.run(1, async |_job| {
            stop.cancel();
            let error: Result<(), Box<dyn Error + Send + Sync>> =
                Err(GiveUp::new("no such user").into());
            error
        });
        assert_eq!(run.until(&stop).await.given_up, 1);
        assert_eq!(queue.dead(0, 10).await.unwrap()[0].error, "no such user");
    }
}

/// An error caused by a rate limit, which says when to retry.
#[derive(Debug, thiserror::Error)]
#[error("no prices")]
struct NoPrices(#[source] mtaio::limit::TryAcquireError);

async fn an_error_can_ask_for_a_pause<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a"]).await;
        let retry_after = Duration::from_millis(50);
        let (stop, begin) = (CancellationToken::new(), rt.now());
        let run = queue.run(1, async |job: Job<String>| {
            if job.attempt() == 2 {
                stop.cancel();
                return Ok(());
            }
            Err(NoPrices(mtaio::limit::TryAcquireError::Limited { retry_after: Some(retry_after) }))
        });
        assert_eq!(run.until(&stop).await.succeeded, 1);
        assert!(rt.now() - begin >= retry_after);
    }
}

async fn dead_jobs_are_listed_retried_and_removed<R: Runtime>(rt: R) {
    for store in stores() {
        let queue = builder("tests").max_attempts(1).build(&rt, store).unwrap();
        let die = async |ids: std::ops::Range<u32>| {
            for id in ids.clone() {
                queue.push(&id.to_string()).id(id).await.unwrap();
            }
            run_calls(&queue, 1, ids.len(), async |_| Err("no".to_owned())).await;
        };
        die(0..5).await;
        let ids = async |after, most| {
            let dead = queue.dead(after, most).await.unwrap();
            let last = dead.last().map_or(0, |job| job.number);
            (dead.into_iter().map(|job| job.id).collect::<Vec<_>>(), last)
        };
        let (first, last) = ids(0, 3).await;
        assert_eq!(first, ["0", "1", "2"]);
        assert_eq!(ids(last, 3).await.0, ["3", "4"]);

        assert!(queue.remove("1").await.unwrap());
        assert!(!queue.remove("1").await.unwrap());
        assert!(queue.retry("2").await.unwrap());
        assert!(!queue.retry("2").await.unwrap(), "the job should no longer be dead");
        assert_eq!(ids(0, 9).await.0, ["0", "3", "4"]);
        assert_eq!(queue.retry_all().await.unwrap(), 3);
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.dead, counts.waiting), (0, 4));
        let notes = Notes::default();
        run_calls(&queue, 1, 4, async |job: Job<String>| {
            notes.add(&*job);
            Err("no".to_owned())
        })
        .await;
        assert_eq!(notes.all(), ["2", "0", "3", "4"]);
        assert_eq!(queue.remove_all_dead().await.unwrap(), 4);
        assert_eq!(queue.counts().await.unwrap().dead, 0);
    }
}

/// An older release takes a job that a newer one pushed.
async fn a_job_that_cannot_be_decoded_is_kept<R: Runtime>(rt: R) {
    for store in stores() {
        let newer = builder("tests").build(&rt, store.clone()).unwrap();
        push(&newer, &["text"]).await;
        let older = builder::<u32>("tests");
        let older = older.backoff(mtaio::time::Backoff::constant(Duration::from_millis(1)));
        let older = older.build(&rt, store).unwrap();
        let stop = CancellationToken::new();
        let watch = async {
            while older.stats().failed < 3 {
                mtaio_runtime::RuntimeExt::sleep(&rt, Duration::from_millis(1)).await;
            }
            stop.cancel();
        };
        let run = older.run(1, async |_job| Ok::<(), String>(()));
        let (report, ()) = futures_util::future::join(run.until(&stop).into_future(), watch).await;
        assert_eq!((report.succeeded, report.given_up), (0, 0));
        run_calls(&newer, 1, 1, async |job| {
            assert_eq!(*job, "text");
            assert!(job.last_error().unwrap().starts_with("can't decode the job: "));
            Ok(())
        })
        .await;
    }
}

async fn a_job_can_be_removed_before_it_runs<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        for id in ["a", "b", "c"] {
            queue.push(&id.to_owned()).id(id).key("same").await.unwrap();
        }
        queue.push(&"d".to_owned()).id("d").delay(Duration::from_secs(9)).await.unwrap();
        for id in ["a", "b", "d"] {
            assert!(queue.remove(id).await.unwrap());
        }
        let notes = Notes::default();
        run_calls(&queue, 1, 1, async |job| {
            notes.add(&*job);
            Ok(())
        })
        .await;
        assert_eq!(notes.all(), ["c"]);
        assert!(!queue.push(&"a".to_owned()).id("a").await.unwrap().is_new);
    }
}

on_every_runtime!(seeds = 20;
    a_failed_job_is_retried_and_then_dead,
    an_error_can_end_the_attempts,
    an_error_can_ask_for_a_pause,
    dead_jobs_are_listed_retried_and_removed,
    a_job_that_cannot_be_decoded_is_kept,
    a_job_can_be_removed_before_it_runs,
);
