//! Shutdowns and crashes before a job is dead.

use anyhow::bail;
use mtaio_jobs::{FailedJob, GiveUp, Job, JobExt, JobQueue, JobQueueBuilder, JobState};

use super::undoing::with_undo;
use super::{Handled, SECOND, World, push};

fn with_slow_hook(w: &World, queue: JobQueueBuilder<String>) -> JobQueueBuilder<String> {
    let w = w.clone();
    queue.on_dead(async move |job: FailedJob<String>| w.effect(&job.error, 20).await.map(drop))
}

fn fail(w: &World, job: Job<String>) -> Handled<'_> {
    Box::pin(async move {
        w.note("handler");
        job.step("charge", async |_| anyhow::Ok("7".to_owned())).await?;
        if job.is_last_attempt() { bail!("hook") } else { bail!(GiveUp::new("hook")) }
    })
}

/// Runs a worker, and shuts it down without a drain.
async fn run_for(w: &World, queue: &JobQueue<String>, seconds: u32) {
    w.beside(queue, 1, &|job| fail(w, job), w.sleep(seconds * SECOND)).await;
}

pub(crate) async fn a_shutdown_during_on_dead_repeats_only_the_hook(w: &World) {
    for (id, max_attempts) in [("fails", 1), ("gives up", 5)] {
        let queue = w.queue(|queue| with_slow_hook(w, queue).max_attempts(max_attempts));
        push(&queue, id).await;
        for seconds in [10, 10, 30] {
            run_for(w, &queue, seconds).await;
        }
        let status = queue.status(id).await.unwrap();
        assert_eq!((status.state, status.attempts, status.history.len()), (JobState::Dead, 1, 1));

        queue.retry(id).await.unwrap();
        run_for(w, &queue, 30).await;
    }
    assert_eq!(w.notes(), ["handler", "hook", "hook", "hook", "handler", "hook"].repeat(2));
}

pub(crate) async fn a_job_that_never_ran_can_be_retried_after_an_interrupted_hook(w: &World) {
    let queue = w.queue(|queue| with_slow_hook(w, queue).expire_after(SECOND));
    push(&queue, "late").await;
    w.sleep(2 * SECOND).await;
    run_for(w, &queue, 10).await;
    run_for(w, &queue, 30).await;

    assert!(queue.retry("late").await.unwrap());
    run_for(w, &w.queue(|queue| queue), 10).await;
    assert_eq!(w.notes()[2..], ["handler", "dead with 7"]);
}

pub(crate) async fn a_job_that_is_cancelled_after_an_interrupted_hook_is_undone(w: &World) {
    let queue = w.queue(|queue| with_slow_hook(w, with_undo(w, queue)));
    push(&queue, "order").await;
    run_for(w, &queue, 10).await;
    queue.cancel("order").await.unwrap();
    run_for(w, &queue, 30).await;
    assert_eq!(w.notes(), ["handler", "hook", "refund 7", "mail"]);
}

pub(crate) async fn a_shutdown_during_on_dead_does_not_repeat_a_failed_undo(w: &World) {
    let world = w.clone();
    let undo = async move |_: Job<String>| {
        world.note("undo");
        Err::<(), _>(GiveUp::new("hook"))
    };
    let queue = w.queue(|queue| with_slow_hook(w, queue.on_cancel(undo)));
    push(&queue, "order").await;
    run_for(w, &queue, 30).await;

    queue.cancel("order").await.unwrap();
    run_for(w, &queue, 10).await;
    run_for(w, &queue, 30).await;
    assert_eq!(w.notes(), ["handler", "hook", "undo", "hook", "hook"]);
}

pub(crate) async fn a_job_that_crashes_twice_has_two_attempts(w: &World) {
    let queue = w.queue(|queue| queue.max_attempts(2).lease(SECOND));
    push(&queue, "order").await;
    let info = queue.push(&String::new()).into_new_job().unwrap().0.clone();
    for _ in 0..2 {
        assert_eq!(w.store.take(&info, Vec::new(), 1).await.unwrap().jobs.len(), 1);
        w.sleep(2 * SECOND).await;
    }
    run_for(w, &queue, 10).await;

    let dead = queue.dead(0, 1).await.unwrap().remove(0);
    assert_eq!((dead.attempts, queue.status("order").await.unwrap().attempts), (2, 2));
    assert_eq!(dead.error, "no attempt is left: the last one crashed or lost its lease");
}
