//! Errors keep their meaning however they are wrapped.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use mtaio::cache::LoadError;
use mtaio::error::FlattenErr;
use mtaio::limit::{AcquireError, TryAcquireError};
use mtaio::pipeline::pipeline;
use mtaio::policy::PolicyError;
use mtaio::{CancellationToken, ConfigError, Retryable};
use mtaio_jobs::store::StoreError;
use mtaio_jobs::testing::DrainError;
use mtaio_jobs::{GiveUp, Job, JobError, JobQueue, MemoryStore, PushError, RetryAfter, WaitError};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::support::proxy::Proxy;

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
enum AppError<E: Error + 'static> {
    #[error(transparent)]
    Transparent(E),
    #[error("can't deliver")]
    Source(#[source] E),
    #[error(transparent)]
    Other(anyhow::Error),
}

const WRAPPINGS: usize = 8;

fn wrap<E: Error + Send + Sync + 'static>(wrapping: usize, error: E) -> BoxError {
    match wrapping {
        0 => error.into(),
        1 => anyhow::Error::from(error).into(),
        2 => anyhow::Error::from(error).context("can't deliver").into(),
        3 => AppError::Transparent(error).into(),
        4 => AppError::Source(error).into(),
        5 => AppError::<E>::Other(error.into()).into(),
        6 => io::Error::other(error).into(),
        _ => anyhow!(Arc::new(error)).into(),
    }
}

/// Fails the first attempt of a job, by `run` or in a pipeline. Returns the delay of its retry, or `None` if it is dead.
fn retry_delay(
    in_pipeline: bool,
    error: impl Fn() -> BoxError + Clone + Send + Sync + 'static,
) -> Option<Duration> {
    Sim::run(0, |rt| {
        let error = error.clone();
        async move {
            let queue = JobQueue::<u32>::builder("jobs").build(&rt, MemoryStore::new()).unwrap();
            queue.push(&0).await.unwrap();
            let (stop, began) = (CancellationToken::new(), rt.now());
            let stopping = stop.clone();
            let work = async move |_: Job<u32>| -> Result<(), BoxError> {
                stopping.cancel();
                Err(error())
            };
            if in_pipeline {
                let stages = pipeline::<BoxError>().then(work).build().unwrap();
                let _report = stages.serve(&rt, &queue).until(&stop).await.into_result().unwrap();
            } else {
                queue.run(1, work).until(&stop).await.into_result().unwrap();
            }
            while queue.counts().await.unwrap().delayed > 0 {
                rt.sleep(Duration::from_secs(1)).await;
            }
            (queue.counts().await.unwrap().dead == 0).then(|| rt.now() - began)
        }
    })
}

#[test]
fn give_up_and_retry_after_work_through_every_wrapping() {
    const MINUTE: Duration = Duration::from_mins(1);
    for wrapping in 0..WRAPPINGS {
        for in_pipeline in [false, true] {
            let case = format!("wrapping {wrapping}, in a pipeline: {in_pipeline}");
            let ordinary = move || wrap(wrapping, io::Error::other("down"));
            assert_eq!(retry_delay(in_pipeline, ordinary), Some(Duration::from_secs(1)), "{case}");
            let give_up = move || wrap(wrapping, GiveUp::new("no such user"));
            assert_eq!(retry_delay(in_pipeline, give_up), None, "{case}");
            let busy = move || wrap(wrapping, RetryAfter::new(MINUTE, "busy"));
            assert_eq!(retry_delay(in_pipeline, busy), Some(MINUTE), "{case}");
            let limited =
                move || wrap(wrapping, TryAcquireError::Limited { retry_after: Some(MINUTE) });
            assert_eq!(retry_delay(in_pipeline, limited), Some(MINUTE), "{case}");
        }
    }
}

macro_rules! flattened {
    ($error:expr) => {
        BoxError::from(Err::<(), _>($error).flatten_err().unwrap_err())
    };
}

#[test]
fn give_up_and_retry_after_survive_flatten_err() {
    const MINUTE: Duration = Duration::from_mins(1);
    let wrappers: [fn(BoxError) -> BoxError; 5] = [
        |error| flattened!(PolicyError::Failed(error)),
        |error| flattened!(PolicyError::Failed(anyhow::Error::from_boxed(error))),
        |error| flattened!(LoadError::Failed(Arc::new(error))),
        |error| flattened!(LoadError::Failed(Arc::new(anyhow::Error::from_boxed(error)))),
        |error| flattened!(LoadError::Failed(Arc::new(PolicyError::Failed(error)))),
    ];
    for (case, wrap) in wrappers.into_iter().enumerate() {
        let ordinary = move || wrap("down".into());
        assert_eq!(retry_delay(false, ordinary), Some(Duration::from_secs(1)), "{case}");
        let give_up = move || wrap(GiveUp::new("no such user").into());
        assert_eq!(retry_delay(false, give_up), None, "{case}");
        let busy = move || wrap(RetryAfter::new(MINUTE, "busy").into());
        assert_eq!(retry_delay(false, busy), Some(MINUTE), "{case}");
    }

    let limited = AcquireError::Limited { retry_after: Some(MINUTE) };
    let rejected = move || flattened!(PolicyError::<BoxError>::Limited(limited));
    assert_eq!(retry_delay(false, rejected), Some(MINUTE));
}

#[test]
fn the_alternate_format_reaches_the_root_cause() {
    let cause = anyhow!("connection refused").context("no connection");
    let error = Arc::new(StoreError::unavailable(cause));
    assert_eq!(error.to_string(), "job store unavailable");
    assert_eq!(
        format!("{:#}", JobError::Store(error)),
        "job store unavailable: no connection: connection refused"
    );
}

#[test]
fn the_alternate_format_says_why_a_drain_failed() {
    let error = DrainError::from(StoreError::unavailable("connection refused"));
    assert_eq!(error.to_string(), "can't skip the delays of jobs");
    assert_eq!(
        format!("{error:#}"),
        "can't skip the delays of jobs: job store unavailable: connection refused"
    );
}

#[test]
fn the_alternate_format_says_why_a_bulk_push_a_wait_or_a_run_failed() {
    fn check(error: &dyn Error, message: &str) {
        let causes = mtaio::with_causes(error.source().unwrap());
        assert_eq!(error.to_string(), message);
        assert_eq!(format!("{error:#}"), format!("{message}: {causes}"));
    }

    Sim::run(0, |rt| async move {
        let damaged = || StoreError::damaged("a row is cut off");
        let store = Proxy::new(MemoryStore::new());
        store.state().error = Some(damaged);
        let queue = JobQueue::<u32>::builder("jobs").max_jobs(1).build(&rt, store).unwrap();

        let pushed = queue.push_all([queue.push(&0), queue.push(&1)]).await;
        check(&pushed.unwrap_err(), "can't push all jobs: the first 1 are confirmed");
        check(&WaitError::from(damaged()), "can't read the status of the job");
        let report = queue.run(1, async |_: Job<u32>| anyhow::Ok(())).await;
        check(&report.into_result().unwrap_err(), "the job workers stopped");
    });
}

#[test]
fn a_handler_can_return_an_anyhow_result() -> anyhow::Result<()> {
    Sim::run(0, |rt| async move {
        let queue = JobQueue::<u32>::builder("jobs").build(&rt, MemoryStore::new())?;
        queue.push(&0).await?;
        let stop = CancellationToken::new();
        let run = queue.run(1, async |_: Job<u32>| {
            stop.cancel();
            Err(GiveUp::new("no such user"))?;
            anyhow::Ok(())
        });
        assert_eq!(run.until(&stop).await.into_result()?.given_up, 1);
        assert_eq!(queue.dead(0, 1).await?[0].error, "no such user");
        Ok(())
    })
}

#[test]
fn a_permanent_store_error_ends_the_run_and_reaches_the_caller() {
    Sim::run(0, |rt| async move {
        let store = Proxy::new(MemoryStore::new());
        store.state().error = Some(|| StoreError::damaged("a row is cut off"));
        let queue = JobQueue::<u32>::builder("jobs").build(&rt, store).unwrap();
        let work = async |_: Job<u32>| anyhow::Ok(());
        let error = anyhow::Error::from(queue.run(1, work).await.into_result().unwrap_err());
        let expected = "the job workers stopped: the job store is damaged: a row is cut off";
        assert_eq!(format!("{error:#}"), expected);
        let stages = pipeline::<anyhow::Error>().then(work).build().unwrap();
        let error = stages.serve(&rt, &queue).await.into_result().flatten_err().unwrap_err();
        assert!(format!("{error:#}").contains("a row is cut off"), "{error:#}");
    });
}

#[test]
fn wrapping_does_not_change_the_verdict() {
    let errors: [fn() -> StoreError; 9] = [
        || StoreError::Full { what: "jobs", found: 1, limit: 1 },
        || StoreError::NoSpace { reason: "full".into() },
        || StoreError::unavailable("down"),
        // Its cause is not retryable.
        || StoreError::unavailable(ConfigError::new("limit", "0", "1 or more")),
        || StoreError::File { path: "jobs.db".into(), source: io::Error::other("denied") },
        || StoreError::refused("NOPERM"),
        || StoreError::damaged("cut off"),
        || StoreError::Newer { found: 2, supported: 1 },
        || StoreError::RuntimeGone,
    ];
    for wrapping in 0..WRAPPINGS {
        for error in errors {
            let expected = error().is_retryable();
            assert_eq!(wrap(wrapping, error()).is_retryable(), expected, "{}", error());
            let push = PushError::Store { id: "a".into(), source: error() };
            assert_eq!(wrap(wrapping, push).is_retryable(), expected, "{}", error());
        }
    }
}

#[test]
fn each_cause_is_shown_once() {
    let source = StoreError::unavailable(io::Error::other("connection refused"));
    let error = anyhow::Error::from(PushError::Store { id: "a".into(), source });
    let expected = r#"can't store the job "a": job store unavailable: connection refused"#;
    assert_eq!(format!("{error:#}"), expected);
    assert!(error.root_cause().is::<io::Error>());
}
