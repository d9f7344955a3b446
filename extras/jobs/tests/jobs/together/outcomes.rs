//! What is stored and reported when an attempt ends.

use anyhow::bail;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use mtaio_jobs::{AttemptOutcome, DelayReason, GiveUp, Job, JobExt, JobState, RetryAfter};

use super::{MILLISECOND, MINUTE, SECOND, World, final_state, push};

/// Runs a job that notes the winner of a race, sleeps past both branches, and notes the winner again.
async fn race_twice(w: &World, is_sleep: bool) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            let early = if is_sleep {
                job.sleep("early", SECOND)
            } else {
                job.step("pay", async |_| w.effect("pay", 1).await.map(drop))
            };
            // `select` polls its first branch first.
            let is_late =
                matches!(select(job.sleep("timeout", MINUTE), early).await, Either::Left(_));
            w.note(if is_late { "timed out" } else { "in time" });
            Ok(job.sleep("later", 2 * MINUTE).await?)
        }
        .boxed()
    };
    push(&queue, "order").await;
    w.beside(&queue, 1, &handler, final_state(&queue, "order").map(drop)).await;
}

pub(crate) async fn a_stored_step_beats_an_elapsed_sleep(w: &World) {
    race_twice(w, false).await;
    assert_eq!(w.notes(), ["pay", "in time", "in time"]);
}

pub(crate) async fn the_earlier_of_two_elapsed_sleeps_wins(w: &World) {
    race_twice(w, true).await;
    assert_eq!(w.notes(), ["in time", "in time"]);
}

pub(crate) async fn a_cancelled_job_that_gives_up_is_not_dead(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        let queue = &queue;
        async move {
            // The worker has not heard of this when the handler returns.
            queue.cancel(job.id()).await?;
            if *job == "gives up" { Err(GiveUp::new("no").into()) } else { bail!("later") }
        }
        .boxed()
    };
    push(&queue, "gives up").await;
    push(&queue, "fails").await;
    let report = w.beside(&queue, 2, &handler, w.sleep(SECOND)).await;
    assert_eq!((report.cancelled, report.given_up, report.failed), (2, 0, 0));
    assert_eq!((queue.stats().given_up, queue.stats().failed), (0, 0));
    assert_eq!(final_state(&queue, "gives up").await, JobState::Cancelled);
    assert!(w.notes().is_empty());
}

/// Ends its attempt in the way that the job's value names.
async fn end_as_named(w: &World, job: Job<String>) -> anyhow::Result<()> {
    w.sleep(100 * MILLISECOND).await;
    job.set_progress(0.4);
    match job.as_str() {
        "snoozes" => Err(job.snooze(MINUTE).into()),
        "sleeps" => Ok(job.sleep("nap", MINUTE).await?),
        "gives up" => Err(GiveUp::new("no").into()),
        _ => bail!("down"),
    }
}

pub(crate) async fn progress_outlasts_a_snooze_and_a_failure(w: &World) {
    let (queue, ids) = (w.queue(|queue| queue), ["snoozes", "fails", "gives up"]);
    for id in ids {
        push(&queue, id).await;
    }
    w.beside(&queue, 3, &|job| end_as_named(w, job).boxed(), w.sleep(SECOND)).await;
    for id in ids {
        assert_eq!(queue.status(id).await.unwrap().progress, Some(0.4), "{id}");
    }
}

pub(crate) async fn the_status_explains_each_delay(w: &World) {
    let queue = w.queue(|queue| queue);
    let expected = [
        ("snoozes", DelayReason::Snoozed, AttemptOutcome::Snoozed, None),
        ("sleeps", DelayReason::Sleeping, AttemptOutcome::Slept, None),
        ("fails", DelayReason::AwaitingRetry, AttemptOutcome::Failed, Some("down")),
    ];
    for (id, ..) in expected {
        push(&queue, id).await;
    }
    queue.push(&String::new()).id("later").delay(MINUTE).await.unwrap();
    w.beside(&queue, 3, &|job| end_as_named(w, job).boxed(), w.sleep(SECOND)).await;
    for (id, reason, outcome, error) in expected {
        let status = queue.status(id).await.unwrap();
        assert_eq!((status.state, status.delay_reason), (JobState::Delayed, Some(reason)));
        let [attempt] = &status.history[..] else { panic!("{status:?}") };
        assert_eq!((attempt.outcome, attempt.error.as_deref()), (outcome, error));
        assert!((100 * MILLISECOND..SECOND).contains(&attempt.duration.unwrap()), "{attempt:?}");
    }
    assert_eq!(queue.status("later").await.unwrap().delay_reason, Some(DelayReason::Scheduled));
}

pub(crate) async fn the_history_is_bounded(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            if *job == "snoozes" {
                return Err(job.snooze(SECOND).into());
            }
            bail!("{} {}", job.attempt(), "\"".repeat(5_000))
        }
        .boxed()
    };
    push(&queue, "snoozes").await;
    push(&queue, "fails").await;
    w.beside(&queue, 2, &handler, w.sleep(95 * SECOND)).await;
    let snoozes = queue.status("snoozes").await.unwrap().history;
    assert_eq!(snoozes.len(), 10);
    assert!(snoozes.is_sorted_by(|one, other| one.started_at < other.started_at));
    let failures = queue.status("fails").await.unwrap().history;
    let attempts = failures.iter().map(|attempt| attempt.error.as_ref().unwrap()[..2].trim());
    assert_eq!(Vec::from_iter(attempts), ["7", "8", "9", "10"]);
}

pub(crate) async fn a_job_that_starts_too_late_expires(w: &World) {
    let queue = w.queue(|queue| queue.expire_after(25 * SECOND));
    let handler = |job: Job<String>| {
        async move {
            w.note(&*job);
            match job.as_str() {
                "fails" => bail!("down"),
                "sleeps" => Ok(job.sleep("nap", MINUTE).await?),
                _ => Ok(()),
            }
        }
        .boxed()
    };
    push(&queue, "late").await;
    w.sleep(MINUTE).await;
    push(&queue, "fails").await;
    push(&queue, "sleeps").await;
    queue.push(&"delayed".to_owned()).delay(90 * SECOND).await.unwrap();
    w.beside(&queue, 1, &handler, w.sleep(2 * MINUTE)).await;
    assert_eq!(
        w.notes(),
        ["dead", "fails", "sleeps", "fails", "fails", "dead", "sleeps", "delayed"]
    );
    let error = queue.status("fails").await.unwrap().last_error.unwrap();
    assert_eq!(error, "the job has expired: it did not start within 25s; an earlier error: down");
}

pub(crate) async fn jobs_that_were_delayed_before_their_queue_had_an_expiry_run_on_time(w: &World) {
    let before = w.queue(|queue| queue);
    for n in 0..10 {
        before.push(&format!("reminder {n}")).delay(2 * MINUTE).await.unwrap();
    }
    push(&before, "late").await;
    w.sleep(MINUTE).await;

    let queue = w.queue(|queue| queue.expire_after(25 * SECOND));
    let handler = |_: Job<String>| async { Ok(()) }.boxed();
    let summary = w.beside(&queue, 1, &handler, w.sleep(2 * MINUTE)).await;
    assert_eq!((summary.succeeded, summary.given_up), (10, 1));
    assert_eq!(queue.status("late").await.unwrap().state, JobState::Dead);
}

pub(crate) async fn a_replacement_does_not_inherit_the_expiry_of_a_waiting_job(w: &World) {
    let queue = w.queue(|queue| queue.expire_after(25 * SECOND));
    push(&queue, "link").await;
    w.sleep(MINUTE).await;
    queue.push(&"a fresh link".to_owned()).id("link").replace().await.unwrap();

    let handler = |_: Job<String>| async { Ok(()) }.boxed();
    let summary = w.beside(&queue, 1, &handler, w.sleep(SECOND)).await;
    assert_eq!((summary.succeeded, summary.given_up), (1, 0));
}

pub(crate) async fn a_snooze_does_not_postpone_the_expiry(w: &World) {
    let queue = w.queue(|queue| queue.expire_after(25 * SECOND));
    let handler = |job: Job<String>| async move { Err(job.snooze(10 * SECOND).into()) }.boxed();
    push(&queue, "snoozes").await;
    w.beside(&queue, 1, &handler, w.sleep(MINUTE)).await;
    assert_eq!(queue.status("snoozes").await.unwrap().state, JobState::Dead);
}

pub(crate) async fn the_cap_on_retry_after_is_a_setting(w: &World) {
    let queue = w.queue(|queue| queue.max_retry_after(300 * MINUTE));
    let handler = |_| async { Err(RetryAfter::new(600 * MINUTE, "busy").into()) }.boxed();
    push(&queue, "mail").await;
    w.beside(&queue, 1, &handler, w.sleep(SECOND)).await;
    let due_in = queue.status("mail").await.unwrap().due_in.unwrap();
    assert!((299 * MINUTE..=300 * MINUTE).contains(&due_in), "{due_in:?}");
}
