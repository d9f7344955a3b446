//! Cancellation and steps.

use std::assert_matches;

use anyhow::bail;
use futures_util::FutureExt;
use futures_util::future::join;
use mtaio::CancellationToken;
use mtaio::pipeline::pipeline;
use mtaio_jobs::{Job, JobError, JobExt, JobQueue, JobState, UndoExt};

use super::{Handled, MILLISECOND, MINUTE, SECOND, World, final_state, push};

/// Runs one job, cancels it after half a second, and returns how it ended.
async fn cancel_early<'a>(
    w: &'a World,
    queue: &'a JobQueue<String>,
    handler: &'a (dyn Fn(Job<String>) -> Handled<'a> + Sync),
) -> JobState {
    push(queue, "order").await;
    let test = async {
        w.sleep(500 * MILLISECOND).await;
        assert!(queue.cancel("order").await.unwrap());
        final_state(queue, "order").await;
    };
    w.beside(queue, 1, handler, test).await;
    final_state(queue, "order").await
}

async fn step(w: &World, job: &Job<String>, name: &str, seconds: u32) -> Result<String, JobError> {
    job.step(name, |_| w.effect(name, seconds)).await
}

pub(crate) async fn a_cancellation_stops_the_next_step(w: &World) {
    let handler = |job| {
        async move {
            for name in ["reserve", "charge", "ship"] {
                step(w, &job, name, 1).await?;
            }
            Ok(())
        }
        .boxed()
    };
    assert_eq!(cancel_early(w, &w.queue(|queue| queue), &handler).await, JobState::Cancelled);
    assert_eq!(w.notes(), ["reserve"]);
}

pub(crate) async fn a_cancellation_stops_every_concurrent_branch(w: &World) {
    let handler = |job| {
        async move {
            let branch = async |first, seconds, next: [&str; 2]| {
                step(w, &job, first, seconds).await?;
                let (one, other) = join(step(w, &job, next[0], 0), step(w, &job, next[1], 0)).await;
                one.or(other)
            };
            let results = join(branch("fast", 1, ["a", "b"]), branch("slow", 2, ["c", "d"])).await;
            assert_matches!(results, (Err(JobError::Cancelled), Err(JobError::Cancelled)));
            step(w, &job, "undo", 0).await?;
            bail!("undone")
        }
        .boxed()
    };
    assert_eq!(cancel_early(w, &w.queue(|queue| queue), &handler).await, JobState::Cancelled);
    assert_eq!(w.notes(), ["fast", "slow", "undo"]);
}

pub(crate) async fn a_cancellation_stops_checkpoints_and_nested_sleeps(w: &World) {
    let checkpoints = |job: Job<String>| {
        async move {
            for page in 0..10 {
                w.effect("page", 1).await?;
                job.checkpoint(&page).await.inspect_err(|error| w.note(error))?;
            }
            Ok(())
        }
        .boxed()
    };
    let queue = w.queue(|queue| queue.remember(SECOND, 10));
    assert_eq!(cancel_early(w, &queue, &checkpoints).await, JobState::Cancelled);
    assert_eq!(w.notes().last().unwrap(), "the job was cancelled");
    assert!(w.notes().len() <= 3, "{:?}", w.notes());

    w.sleep(2 * SECOND).await;
    let nested = |job: Job<String>| {
        async move {
            let result = job.step("outer", |_| job.sleep("inner", MINUTE)).await;
            w.note("woken");
            Ok(result?)
        }
        .boxed()
    };
    assert_eq!(cancel_early(w, &queue, &nested).await, JobState::Cancelled);
    assert_eq!(w.notes().last().unwrap(), "woken");
}

pub(crate) async fn a_handler_that_has_seen_the_cancellation_can_run_steps(w: &World) {
    let handler = |job: Job<String>| {
        async move {
            job.cancelled().await;
            step(w, &job, "undo", 1).await?;
            Ok(())
        }
        .boxed()
    };
    assert_eq!(cancel_early(w, &w.queue(|queue| queue), &handler).await, JobState::Succeeded);
    assert_eq!(w.notes(), ["undo"]);
}

pub(crate) async fn a_handler_without_on_cancel_can_cancel_its_job(w: &World) {
    let handler = |job: Job<String>| {
        async move {
            step(w, &job, "check the stock", 1).await?;
            bail!(JobError::Cancelled)
        }
        .boxed()
    };
    let queue = w.queue(|queue| queue);
    push(&queue, "order").await;
    let report = w.beside(&queue, 1, &handler, w.sleep(MINUTE)).await;

    assert_eq!(queue.status("order").await.unwrap().state, JobState::Cancelled);
    assert_eq!((report.cancelled, report.failed), (1, 0));
    assert_eq!(w.notes(), ["check the stock"]);
}

async fn fulfill(w: &World, job: Job<String>) -> anyhow::Result<()> {
    step(w, &job, "charge", 1).await?;
    job.sleep("cooling-off", 10 * MINUTE).await?;
    step(w, &job, "ship", 1).await?;
    Ok(())
}

/// A refund takes longer than the grace period, and fails for the job `broken`.
fn compensating(w: &World) -> JobQueue<String> {
    let world = w.clone();
    let undo = async move |job: Job<String>| {
        let Some(charge) = job.stored::<String>("charge")? else { return anyhow::Ok(()) };
        let name = format!("refund {charge}");
        let is_broken = *job == "broken";
        let refund = |_| async {
            world.effect(&name, 20).await?;
            anyhow::ensure!(!is_broken, "no refund");
            Ok(())
        };
        Ok(job.step("refund", refund).await?)
    };
    w.queue(|queue| queue.on_cancel(undo).max_attempts(3).max_age(SECOND))
}

pub(crate) async fn a_sleeping_job_compensates_whoever_cancels_it(w: &World) {
    let (queue, admin) = (compensating(w), w.queue(|queue| queue));
    queue.push(&String::new()).id("order").key("ada").await.unwrap();
    let test = async {
        w.sleep(MINUTE).await;
        assert!(admin.cancel("order").await.unwrap());
        assert!(admin.status("order").await.unwrap().is_cancelling);
        assert!(!admin.cancel("order").await.unwrap());
        assert_eq!(final_state(&admin, "order").await, JobState::Cancelled);
    };
    let report = w.beside(&queue, 1, &|job| fulfill(w, job).boxed(), test).await;
    assert_eq!(w.notes(), ["charge", "refund charge 1"]);
    assert_eq!((report.cancelled, report.succeeded, report.failed), (1, 0, 0));
}

pub(crate) async fn a_compensation_is_retried_until_it_is_dead(w: &World) {
    let queue = compensating(w);
    push(&queue, "broken").await;
    let test = async {
        w.sleep(MINUTE).await;
        queue.cancel("broken").await.unwrap();
        assert_eq!(final_state(&queue, "broken").await, JobState::Dead);
    };
    w.beside(&queue, 1, &|job| fulfill(w, job).boxed(), test).await;
    let refund = "refund charge 1";
    assert_eq!(w.notes(), ["charge", refund, refund, refund, "dead with charge 1"]);
}

pub(crate) async fn a_compensation_survives_a_drain(w: &World) {
    let (queue, handler) = (compensating(w), |job| fulfill(w, job).boxed());
    push(&queue, "order").await;
    let until_the_refund = async {
        w.sleep(MINUTE).await;
        queue.cancel("order").await.unwrap();
        w.sleep(10 * SECOND).await;
    };
    assert_eq!(w.beside(&queue, 1, &handler, until_the_refund).await.given_back, 1);
    let test = async { assert_eq!(final_state(&queue, "order").await, JobState::Cancelled) };
    w.beside(&queue, 1, &handler, test).await;
    assert_eq!(w.notes(), ["charge", "refund charge 1", "refund charge 1"]);
}

pub(crate) async fn a_job_that_has_seen_its_cancellation_does_not_succeed(w: &World) {
    let handler = |job: Job<String>| {
        async move {
            step(w, &job, "charge", 1).await?;
            job.cancelled().await;
            Ok(())
        }
        .boxed()
    };
    assert_eq!(cancel_early(w, &compensating(w), &handler).await, JobState::Cancelled);
    assert_eq!(w.notes(), ["charge", "refund charge 1"]);
}

pub(crate) async fn a_removed_job_does_not_compensate(w: &World) {
    let queue = compensating(w);
    push(&queue, "order").await;
    let test = async {
        w.sleep(MINUTE).await;
        assert!(queue.remove("order").await.unwrap());
        assert_eq!(queue.status("order").await.unwrap().state, JobState::Cancelled);
        w.sleep(MINUTE).await;
    };
    w.beside(&queue, 1, &|job| fulfill(w, job).boxed(), test).await;
    assert_eq!(w.notes(), ["charge"]);
}

pub(crate) async fn a_compensation_past_max_age_snoozes_until_its_attempts_run_out(w: &World) {
    let world = w.clone();
    let undo = async move |job: Job<String>| {
        world.note("busy");
        Err::<(), _>(job.snooze(SECOND))
    };
    let queue = w.queue(|queue| queue.on_cancel(undo).max_attempts(3).max_age(SECOND));
    let handler = |job| fulfill(w, job).boxed();
    push(&queue, "order").await;
    let test = async {
        w.sleep(MINUTE).await;
        queue.cancel("order").await.unwrap();
        assert_eq!(final_state(&queue, "order").await, JobState::Dead);
    };
    w.beside(&queue, 1, &handler, test).await;
    assert_eq!(w.notes(), ["charge", "busy", "busy", "busy", "dead with charge 1"]);
}

pub(crate) async fn a_pipeline_that_skips_errors_ends_a_compensation_as_cancelled(w: &World) {
    let (queue, stop) = (compensating(w), CancellationToken::new());
    let nap = |job: Job<String>| job.sleep("nap", 10 * MINUTE);
    let stages = pipeline::<JobError>().then(nap).skip(|_| true).build().unwrap();
    push(&queue, "order").await;
    let test = async {
        w.sleep(MINUTE).await;
        queue.cancel("order").await.unwrap();
        assert_eq!(final_state(&queue, "order").await, JobState::Cancelled);
        stop.cancel();
    };
    let (report, ()) = join(stages.serve(&w.sim, &queue).until(&stop).into_future(), test).await;
    assert!(report.error.is_none(), "{report:?}");
    assert!(w.notes().is_empty());
}
