//! Sleeps that run beside other branches of a handler, which starts again from the top.

use futures_util::FutureExt;
use futures_util::future::{Either, join, select};
use mtaio_jobs::{Job, JobError, JobExt, JobState};

use super::{MINUTE, SECOND, World, final_state, push};

pub(crate) async fn a_short_sleep_ends_on_time_beside_a_long_one(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            let remind = async {
                job.sleep("short", MINUTE).await?;
                job.step("remind", |_| w.effect("remind", 0)).await
            };
            let (slept, reminded) = join(job.sleep("long", 60 * MINUTE), remind).await;
            Ok(reminded.and(slept)?)
        }
        .boxed()
    };
    push(&queue, "order").await;
    w.beside(&queue, 1, &handler, w.sleep(MINUTE + SECOND)).await;
    assert_eq!(w.notes(), ["remind"]);
    assert_eq!(queue.status("order").await.unwrap().state, JobState::Delayed);
}

pub(crate) async fn a_sleep_that_lost_its_race_does_not_keep_the_job_awake(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            let pay = job.step("pay", async |_| w.effect("pay", 1).await.map(drop));
            // This keeps the loser, without polling it.
            let _race = select(job.sleep("timeout", MINUTE), pay).await;
            Ok(job.sleep("later", 60 * MINUTE).await?)
        }
        .boxed()
    };
    push(&queue, "order").await;
    let test = async {
        w.sleep(2 * MINUTE).await;
        assert_eq!(queue.status("order").await.unwrap().state, JobState::Delayed);
    };
    w.beside(&queue, 1, &handler, test).await;
}

/// Polls four times, a minute apart, with a deadline of an hour. Then it notes the winner, and sleeps past the deadline.
async fn poll_until_paid(w: &World, job: Job<String>) -> anyhow::Result<()> {
    let polling = async {
        for round in 0..4 {
            job.step(&format!("poll {round}"), |_| w.effect("poll", 0)).await?;
            job.sleep(&format!("pause {round}"), MINUTE).await?;
        }
        Ok::<_, JobError>(())
    };
    let (result, winner) = match select(job.sleep("deadline", 60 * MINUTE), polling.boxed()).await {
        Either::Left((result, _)) => (result, "timed out"),
        Either::Right((result, _)) => (result, "paid"),
    };
    w.note(winner);
    result?;
    Ok(job.sleep("later", 120 * MINUTE).await?)
}

pub(crate) async fn a_loop_of_sleeps_beats_its_deadline_again(w: &World) {
    let queue = w.queue(|queue| queue);
    push(&queue, "order").await;
    let test = async {
        w.sleep(125 * MINUTE).await;
        assert_eq!(final_state(&queue, "order").await, JobState::Succeeded);
    };
    w.beside(&queue, 1, &|job| poll_until_paid(w, job).boxed(), test).await;
    assert_eq!(w.notes(), ["poll", "poll", "poll", "poll", "paid", "paid"]);
}

pub(crate) async fn running_now_ends_only_the_earliest_sleep(w: &World) {
    let queue = w.queue(|queue| queue);
    push(&queue, "order").await;
    let test = async {
        for _ in 0..5 {
            w.sleep(SECOND).await;
            assert!(queue.run_now("order").await.unwrap(), "{:?}", w.notes());
        }
        w.sleep(SECOND).await;
    };
    w.beside(&queue, 1, &|job| poll_until_paid(w, job).boxed(), test).await;
    assert_eq!(w.notes(), ["poll", "poll", "poll", "poll", "paid", "paid"]);
    assert_eq!(queue.status("order").await.unwrap().state, JobState::Succeeded);
}

pub(crate) async fn a_cancellation_stops_a_branch_between_its_sleeps(w: &World) {
    let queue = w.queue(|queue| queue.on_cancel(async |_: Job<String>| anyhow::Ok(())));
    let handler = |job: Job<String>| {
        async move {
            let shipping = async {
                for name in ["pick", "pack", "label"] {
                    job.sleep(name, MINUTE).await?;
                }
                job.step("ship", |_| w.effect("ship", 0)).await
            };
            let (reminded, shipped) = join(job.sleep("reminder", 10 * MINUTE), shipping).await;
            reminded?;
            shipped?;
            Ok(())
        }
        .boxed()
    };
    push(&queue, "order").await;
    let test = async {
        w.sleep(150 * SECOND).await;
        assert!(queue.cancel("order").await.unwrap());
        w.sleep(SECOND).await;
        assert_eq!(queue.status("order").await.unwrap().state, JobState::Cancelled);
    };
    w.beside(&queue, 1, &handler, test).await;
    assert!(w.notes().is_empty(), "{:?}", w.notes());
}
