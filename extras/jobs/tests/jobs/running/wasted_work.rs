//! The warnings about jobs that keep running in vain.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use mtaio::GiveUp;
use mtaio::limit::{Rate, RateLimiter};
use mtaio_jobs::{Job, JobExt, JobQueue, JobQueueBuilder, MemoryStore};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use tracing::Level;

use crate::support::simulated::secs;

const REJECTED: &str = "1,000 attempts were rejected";
const UNSTORED: &str = "each retry repeats its work";

/// Returns the warnings of `test` that contain `text`.
fn warnings(text: &str, test: impl AsyncFnOnce(Sim) -> Result<()>) -> Vec<String> {
    let log = Recorder::new(|metadata| *metadata.level() == Level::WARN);
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |sim| test(sim).await).unwrap();
    log.events().iter().map(|event| event.line("")).filter(|line| line.contains(text)).collect()
}

fn snoozing() -> JobQueueBuilder<u32> {
    JobQueue::builder("hooks").snooze_when_rejected()
}

/// Runs `jobs` jobs that fail with `error`, and checks that over 1,000 attempts were snoozed.
fn snooze_warnings(
    builder: JobQueueBuilder<u32>,
    jobs: u32,
    seconds: u64,
    error: fn(&Job<u32>, &RateLimiter) -> anyhow::Error,
) -> Vec<String> {
    warnings(REJECTED, async |sim| {
        let exhausted = RateLimiter::new(&sim, Rate::per_second(1)?, 1)?;
        let queue = builder.build(&sim, MemoryStore::new())?;
        for number in 0..jobs {
            queue.push(&number).await?;
        }

        let run = queue.run(8, async |job: Job<u32>| Err::<(), _>(error(&job, &exhausted)));
        let _ = mtaio::time::timeout(&sim, secs(seconds), run.into_future()).await;
        assert!(queue.stats().snoozed > 1_100, "{:?}", queue.stats());
        Ok(())
    })
}

fn rejection(_: &Job<u32>, limiter: &RateLimiter) -> anyhow::Error {
    let _ = limiter.try_acquire();
    limiter.try_acquire().unwrap_err().into()
}

#[test]
fn a_backlog_that_keeps_being_rejected_gets_one_warning_with_the_cause() {
    let found = snooze_warnings(snoozing(), 25, 130, rejection);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains(r#"queue="hooks" error="limit reached"#), "{found:?}");
}

#[test]
fn rejections_that_are_spread_over_many_minutes_get_no_warning() {
    assert_eq!(snooze_warnings(snoozing(), 5, 300, rejection), [""; 0]);
}

#[test]
fn a_rate_per_group_or_the_handlers_own_snoozes_get_no_warning() {
    let paced = snoozing().rate_per_group(Rate::per_second(100).unwrap()).burst_per_group(10);
    assert_eq!(snooze_warnings(paced, 100, 20, rejection), [""; 0]);
    assert_eq!(snooze_warnings(snoozing(), 100, 15, |job, _| job.snooze(secs(1)).into()), [""; 0]);
}

/// Runs two jobs, with three attempts each.
fn unstored_warnings(handler: fn(Job<u32>) -> Attempt) -> Vec<String> {
    warnings(UNSTORED, async |sim| {
        let builder = JobQueue::builder("reports").max_attempts(3);
        let builder = builder.max_step_bytes(100).max_result_size(100);
        let queue = builder.build(&sim, MemoryStore::new())?;
        for id in ["a", "b"] {
            queue.push(&0).id(id).await?;
        }

        let _report = queue.run(1, handler).until_empty().await;
        Ok(())
    })
}

type Attempt = futures_util::future::BoxFuture<'static, Result<()>>;

async fn text_step(job: &Job<u32>, name: &str, bytes: usize) -> Result<()> {
    job.step(name, async move |_| anyhow::Ok("x".repeat(bytes))).await?;
    Ok(())
}

#[test]
fn a_value_that_cannot_be_stored_gets_one_warning_at_the_first_retry() {
    let too_large = |job| -> Attempt { Box::pin(async move { text_step(&job, "a", 200).await }) };
    let too_large_together = |job| -> Attempt {
        Box::pin(async move {
            text_step(&job, "a", 60).await?;
            text_step(&job, "b", 60).await
        })
    };
    let not_json = |job: Job<u32>| -> Attempt {
        Box::pin(async move {
            job.step("a", async |_| anyhow::Ok(BTreeMap::from([((1, 2), 3)]))).await?;
            Ok(())
        })
    };
    let result = |job: Job<u32>| -> Attempt {
        Box::pin(async move { Ok(job.set_result(&"x".repeat(200))?) })
    };
    let cursor = |job: Job<u32>| -> Attempt {
        Box::pin(async move { Ok(job.checkpoint(&"x".repeat(200)).await?) })
    };

    for handler in [too_large, too_large_together, not_json, result, cursor] {
        let found = unstored_warnings(handler);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains(r#"queue="reports" job="a" error="can't "#), "{found:?}");
    }
}

#[test]
fn no_repeated_work_is_reported_for_other_failures_or_without_a_retry() {
    let fails_later = |job| -> Attempt {
        Box::pin(async move {
            text_step(&job, "a", 10).await?;
            bail!("the printer is down")
        })
    };
    let gives_up = |job| -> Attempt {
        Box::pin(async move { Ok(text_step(&job, "a", 200).await.map_err(GiveUp::new)?) })
    };
    let carries_on =
        |job| -> Attempt { Box::pin(async move { text_step(&job, "a", 200).await.or(Ok(())) }) };

    for handler in [fails_later, gives_up, carries_on] {
        assert_eq!(unstored_warnings(handler), [""; 0]);
    }
}
