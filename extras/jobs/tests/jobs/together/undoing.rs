//! `on_cancel`. The test of the promises covers the shapes of handlers, and crashes.

use anyhow::ensure;
use futures_util::future::join;
use futures_util::{FutureExt, StreamExt, stream};
use mtaio::CancellationToken;
use mtaio::pipeline::pipeline;
use mtaio_jobs::store::End;
use mtaio_jobs::{Job, JobError, JobExt, JobQueue, JobQueueBuilder, JobState, UndoExt};

use super::{Handled, MINUTE, SECOND, World, final_state, push};

/// Refunds the charge. After that, it fails for the job `broken`, and reuses a name for `reuses`.
pub(super) fn with_undo(w: &World, queue: JobQueueBuilder<String>) -> JobQueueBuilder<String> {
    let w = w.clone();
    queue.max_attempts(2).on_cancel(async move |job: Job<String>| {
        if let Some(charge) = job.stored::<String>("charge")? {
            let refund = format!("refund {charge}");
            job.step("refund", |_| w.effect(&refund, 1)).await?;
        }
        job.sleep("settle", SECOND).await?;
        ensure!(*job != "broken", "no mail");
        let name = if *job == "reuses" { "charge" } else { "mail" };
        job.step(name, |_| w.effect("mail", 1)).await?;
        Ok(())
    })
}

fn order(w: &World, job: Job<String>, charge_seconds: u32) -> Handled<'_> {
    Box::pin(async move {
        job.step("charge", |_| w.effect("charge", charge_seconds)).await?;
        job.sleep("cooling-off", 10 * MINUTE).await?;
        job.step("ship", |_| w.effect("ship", 1)).await?;
        Ok(())
    })
}

/// Pushes a job, cancels it after 5 s, and checks how it ends.
async fn cancel(w: &World, queue: &JobQueue<String>, id: &str, expected: JobState) {
    push(queue, id).await;
    w.sleep(5 * SECOND).await;
    assert!(queue.cancel(id).await.unwrap());
    assert_eq!(final_state(queue, id).await, expected);
}

pub(crate) async fn a_slow_first_step_finishes_and_is_undone(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue).lease(3 * SECOND));
    let test = cancel(w, &queue, "order", JobState::Cancelled);
    w.beside(&queue, 1, &|job| order(w, job, 30), test).await;
    assert_eq!(w.notes(), ["charge", "refund charge 1", "mail"]);
}

pub(crate) async fn the_timeout_or_a_removal_ends_a_hung_step(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue).timeout(MINUTE));
    let test = async {
        cancel(w, &queue, "times out", JobState::Cancelled).await;
        push(&queue, "removed").await;
        w.sleep(5 * SECOND).await;
        queue.cancel("removed").await.unwrap();
        queue.remove("removed").await.unwrap();
        w.sleep(5 * SECOND).await;
    };
    let report = w.beside(&queue, 1, &|job| order(w, job, 1_000), test).await;
    assert_eq!((report.cancelled, report.lost), (1, 1));
    assert_eq!(w.notes(), ["charge", "charge"]);
}

pub(crate) async fn a_step_that_is_no_longer_polled_does_not_prevent_the_undo(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue).lease(3 * SECOND));
    let handler = |job: Job<String>| {
        let charge = job.step("charge", |_| w.effect("charge", 6));
        let reserve = job.step("reserve", |_| w.effect("reserve", 7));
        let mut steps = stream::FuturesOrdered::from_iter([charge, reserve]);
        async move {
            while let Some(value) = steps.next().await {
                job.checkpoint(&value?).await?;
            }
            Ok(())
        }
        .boxed()
    };
    w.beside(&queue, 1, &handler, cancel(w, &queue, "order", JobState::Cancelled)).await;
    assert_eq!(w.notes(), ["charge", "reserve", "refund charge 1", "mail"]);
}

pub(crate) async fn a_handler_that_drops_a_refused_step_is_undone(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue));
    let handler = |job: Job<String>| {
        async move {
            job.step("charge", |_| w.effect("charge", 6)).await?;
            let shipped = job.step("ship", |_| w.effect("ship", 1)).now_or_never();
            w.note(format!("dropped: {}", shipped.is_none()));
            w.note(format!("released: {}", matches!(job.outcome_on_success().end, End::GivenBack)));
            Ok(())
        }
        .boxed()
    };
    w.beside(&queue, 1, &handler, cancel(w, &queue, "order", JobState::Cancelled)).await;
    assert_eq!(w.notes(), ["charge", "dropped: true", "released: true", "refund charge 1", "mail"]);
}

pub(crate) async fn an_undo_that_returns_cancelled_has_failed(w: &World) {
    let undo = async |_: Job<String>| Err::<(), _>(JobError::Cancelled);
    let queue = w.queue(|queue| queue.max_attempts(2).on_cancel(undo));
    w.beside(&queue, 1, &|job| order(w, job, 1), cancel(w, &queue, "order", JobState::Dead)).await;
    assert_eq!(queue.status("order").await.unwrap().attempts, 2);
}

pub(crate) async fn an_undo_step_with_the_name_of_a_main_step_fails(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue));
    w.beside(&queue, 1, &|job| order(w, job, 1), cancel(w, &queue, "reuses", JobState::Dead)).await;
    let error = queue.status("reuses").await.unwrap().last_error.unwrap();
    assert!(error.contains("\"charge\" in `on_cancel`, expected a name that"), "{error}");
}

pub(crate) async fn a_dead_undo_can_be_retried_but_not_restarted(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue));
    let test = async {
        cancel(w, &queue, "broken", JobState::Dead).await;
        assert!(!queue.restart("broken").await.unwrap());
        let steps = queue.status("broken").await.unwrap().steps;
        assert_eq!(steps[2].value_json.as_deref(), Some("\"refund charge 1 1\""));

        assert_eq!(queue.retry_all().await.unwrap(), 1);
        assert_eq!(final_state(&queue, "broken").await, JobState::Dead);
    };
    w.beside(&queue, 1, &|job| order(w, job, 1), test).await;
    let dead = "dead with charge 1";
    assert_eq!(w.notes(), ["charge", "refund charge 1", dead, dead]);
}

/// Leaves the job `order` charged two hours ago, and just cancelled.
async fn charge_and_cancel(w: &World, queue: &JobQueue<String>) {
    let charge = |job: Job<String>| {
        async move {
            job.step("charge", |_| w.effect("charge", 1)).await?;
            Ok(job.sleep("cooling-off", 1_000 * MINUTE).await?)
        }
        .boxed()
    };
    push(queue, "order").await;
    w.beside(queue, 1, &charge, w.sleep(5 * SECOND)).await;
    w.sleep(120 * MINUTE).await;
    assert!(queue.cancel("order").await.unwrap());
}

fn ship(w: &World) -> Handled<'_> {
    w.effect("ship", 1).map(|shipped| shipped.map(drop)).boxed()
}

pub(crate) async fn a_worker_without_on_cancel_leaves_the_job_to_one_that_has_it(w: &World) {
    let old = w.queue(|queue| queue.max_attempts(1));
    let new = w.queue(|queue| with_undo(w, queue));
    charge_and_cancel(w, &new).await;

    let report = w.beside(&old, 1, &|_| ship(w), w.sleep(MINUTE)).await;
    assert_eq!(w.notes(), ["charge"]);
    assert_eq!((report.failed, report.given_up), (0, 0));

    let test = async { assert_eq!(final_state(&new, "order").await, JobState::Cancelled) };
    w.beside(&new, 1, &|_| ship(w), test).await;
    assert_eq!(w.notes(), ["charge", "refund charge 1", "mail"]);
}

pub(crate) async fn an_undo_that_no_worker_has_dies_after_an_hour_and_can_be_retried(w: &World) {
    let old = w.queue(|queue| queue.max_attempts(12));
    let new = w.queue(|queue| with_undo(w, queue));
    charge_and_cancel(w, &new).await;

    let test = async {
        w.sleep(59 * MINUTE).await;
        assert_eq!(old.status("order").await.unwrap().last_error, None);
        w.sleep(11 * MINUTE).await;
    };
    w.beside(&old, 1, &|_| ship(w), test).await;
    let status = old.status("order").await.unwrap();
    assert_eq!((status.state, status.attempts), (JobState::Dead, 12));
    assert!(status.last_error.unwrap().contains("no `on_cancel` handler"));

    assert!(new.retry("order").await.unwrap());
    let test = async { assert_eq!(final_state(&new, "order").await, JobState::Cancelled) };
    w.beside(&new, 1, &|_| ship(w), test).await;
    assert_eq!(w.notes(), ["charge", "dead with charge 1", "refund charge 1", "mail"]);
}

/// An earlier release let the main handler undo its own steps, and stored them as ordinary ones.
pub(crate) async fn a_job_that_its_main_handler_has_half_undone_dies_and_says_why(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue));
    let handler = |job: Job<String>| {
        async move {
            job.step("charge", |_| w.effect("charge", 1)).await?;
            job.step("refund", |_| w.effect("old refund", 1)).await?;
            Ok(job.sleep("wait", 10 * MINUTE).await?)
        }
        .boxed()
    };
    w.beside(&queue, 1, &handler, cancel(w, &queue, "order", JobState::Dead)).await;

    assert_eq!(w.notes(), ["charge", "old refund", "dead with charge 1"]);
    let error = queue.status("order").await.unwrap().last_error.unwrap();
    assert!(error.contains("\"refund\"") && error.contains("already undone"), "{error}");
}

pub(crate) async fn a_job_in_a_pipeline_is_undone(w: &World) {
    let queue = w.queue(|queue| with_undo(w, queue));
    let nap = |job: Job<String>| job.sleep("nap", 10 * MINUTE);
    let stages = pipeline::<JobError>().then(nap).skip(|_| true).build().unwrap();
    let stop = CancellationToken::new();
    let test = async {
        cancel(w, &queue, "order", JobState::Cancelled).await;
        stop.cancel();
    };
    let (report, ()) = join(stages.serve(&w.sim, &queue).until(&stop).into_future(), test).await;
    assert!(report.error.is_none(), "{report:?}");
    assert_eq!(w.notes(), ["mail"]);
}
