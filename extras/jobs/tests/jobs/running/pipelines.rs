//! Pipelines that serve a queue.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::pipeline::{Batch, Parallel, pipeline};
use mtaio_jobs::{Job, JobError, JobExt, RetryAfter};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_test::{eventually, in_virtual_time, on_every_runtime};

use crate::support::stores::{Notes, push, queues, run_calls};

type Text = Job<String>;

async fn each_job_ends_as_its_item<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["good", "filtered", "skipped", "retried"]).await;
        let stop = CancellationToken::new();
        let serve = pipeline::<String>()
            .filter(|job: &Text| **job != "filtered")
            .then(
                async |job: Text| if **job == *"skipped" { Err("no".to_owned()) } else { Ok(job) },
            )
            .skip(|_| true)
            .map_async(Parallel::unordered(4), async |job: Text| {
                if *job == "retried" && job.attempt() == 1 {
                    Err("once".to_owned())
                } else {
                    Ok(())
                }
            })
            .build()
            .unwrap();
        let watch = async {
            while queue.counts().await.unwrap().jobs() > 0 {
                rt.sleep(Duration::from_millis(5)).await;
            }
            stop.cancel();
        };
        let serving = serve.serve(&rt, &queue).until(&stop).into_future();
        let (report, ()) = futures_util::future::join(serving, watch).await;
        let ends = (report.finished, report.given_up, report.retried, report.lost);
        assert_eq!((report.taken, ends), (5, (3, 1, 1, 0)), "{report:?}");
        let dead = queue.dead(0, 9).await.unwrap();
        assert_eq!((dead.len(), queue.decode(&dead[0]).unwrap().as_str()), (1, "skipped"));
        assert!(dead[0].error.ends_with(": no"), "{}", dead[0].error);
    }
}

async fn a_stop_gives_jobs_back<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a", "b", "c"]).await;
        let (stop, notes) = (CancellationToken::new(), Notes::default());
        let slow = pipeline::<String>()
            .map_async(Parallel::unordered(2), {
                let notes = notes.clone();
                async move |_job: Text| {
                    notes.add("");
                    std::future::pending::<Result<(), String>>().await
                }
            })
            .build()
            .unwrap();
        let watch = async {
            eventually(&rt, "two run", || notes.len() == 2).await;
            stop.cancel();
        };
        let serving = slow.serve(&rt, &queue).until(&stop).drain_within(Duration::from_millis(5));
        let (report, ()) = futures_util::future::join(serving.into_future(), watch).await;
        assert_eq!((report.finished, report.lost), (0, 0), "{report:?}");
        let again = run_calls(&queue, 3, 3, async |job| {
            assert_eq!(job.attempt(), 1);
            Ok(())
        });
        assert_eq!(again.await.succeeded, 3);
    }
}

async fn a_failed_batch_retries_its_jobs<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a", "b", "c"]).await;
        let (stop, notes) = (CancellationToken::new(), Notes::default());
        let batches = pipeline::<String>()
            .batch(Batch::size(3).within(Duration::from_millis(50)), {
                let (stop, notes) = (stop.clone(), notes.clone());
                async move |jobs: Vec<Text>| {
                    notes.add(jobs.len());
                    if jobs.iter().any(|job| job.attempt() == 1) {
                        return Err("once".to_owned());
                    }
                    if jobs.iter().any(|job| **job == "c") {
                        stop.cancel();
                    }
                    Ok(())
                }
            })
            .build()
            .unwrap();
        let report = batches.serve(&rt, &queue).until(&stop).await;
        assert_eq!(report.retried, 3, "{report:?}");
    }
}

async fn one_cancelled_job_does_not_cancel_its_batch<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a", "b", "c"]).await;
        let (stop, notes) = (CancellationToken::new(), Notes::default());
        let send = {
            let (queue, stop, notes) = (queue.clone(), stop.clone(), notes.clone());
            async move |jobs: Vec<Text>| {
                if let Some(first) = jobs.iter().find(|job| job.as_str() == "a") {
                    queue.cancel(first.id()).await?;
                    first.cancelled().await;
                    return Err(JobError::Cancelled);
                }
                jobs.iter().for_each(|job| notes.add(job.as_str()));
                if notes.len() == 2 {
                    stop.cancel();
                }
                Ok(())
            }
        };
        let batch = Batch::size(3).within(Duration::from_millis(50));
        let batches = pipeline::<JobError>().batch(batch, send).build().unwrap();

        let serving = batches.serve(&rt, &queue).until(&stop).into_future();
        let _ = mtaio::time::timeout(&rt, Duration::from_mins(1), serving).await;
        let mut sent = notes.all();
        sent.sort();
        assert_eq!(sent, ["b", "c"]);
    }
}

async fn a_stage_can_ask_for_a_pause<R: Runtime>(rt: R) {
    for queue in queues(&rt) {
        push(&queue, &["a"]).await;
        let pause = Duration::from_millis(300);
        let (stop, times) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
        let stage = {
            let (rt, stop, times) = (rt.clone(), stop.clone(), Arc::clone(&times));
            async move |job: Text| {
                times.lock().unwrap().push(rt.now());
                if job.attempt() == 1 {
                    return Err(Box::<dyn Error + Send + Sync>::from(RetryAfter::new(
                        pause, "busy",
                    )));
                }
                stop.cancel();
                Ok(())
            }
        };
        let pipeline = pipeline::<Box<dyn Error + Send + Sync>>().then(stage).build().unwrap();
        let report = pipeline.serve(&rt, &queue).until(&stop).await;
        assert_eq!((report.retried, report.finished), (1, 1), "{report:?}");
        let times = times.lock().unwrap();
        assert!(times[1] - times[0] >= pause, "{times:?}");
    }
}

on_every_runtime!(
    seeds = 10;
    a_stage_can_ask_for_a_pause,
    each_job_ends_as_its_item,
    a_stop_gives_jobs_back,
);

in_virtual_time!(
    seeds = 10;
    a_failed_batch_retries_its_jobs,
    one_cancelled_job_does_not_cancel_its_batch,
);
