//! Replacements with steps, retries and keys.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use futures_util::FutureExt;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};

use super::{MINUTE, SECOND, World, final_state};

/// Replaces the job `doc` of the key `ada`.
async fn save(queue: &JobQueue<String>, value: &str, delay: u32) {
    let value = value.to_owned();
    let push = queue.push(&value).id("doc").key("ada").delay(delay * SECOND);
    push.replace_within(5 * MINUTE).await.unwrap();
}

async fn push_to_key(queue: &JobQueue<String>, value: &str, delay: u32) {
    queue.push(&value.to_owned()).key("ada").delay(delay * SECOND).await.unwrap();
}

pub(crate) async fn a_replacement_has_its_own_step_keys_and_age(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            assert!(job.age() < 10 * SECOND, "{:?}", job.age());
            let request = async |step: mtaio_jobs::Step| {
                w.effect(&step.idempotency_key(), if *job == "released" { 600 } else { 0 }).await?;
                if *job == "snoozed" { Err(job.snooze(10 * MINUTE).into()) } else { anyhow::Ok(()) }
            };
            Ok(job.step("seats", request).await?)
        }
        .boxed()
    };
    for value in ["released", "snoozed", "last"] {
        save(&queue, value, 0).await;
        w.beside(&queue, 1, &handler, w.sleep(MINUTE)).await;
    }
    assert_eq!(BTreeSet::from_iter(w.notes()).len(), 3, "{:?}", w.notes());
    assert_eq!(final_state(&queue, "doc").await, JobState::Succeeded);
}

pub(crate) async fn a_corrected_value_takes_over_from_a_failing_job(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            w.effect(&job, 2).await?;
            ensure!(*job == "good", "rejected");
            Ok(())
        }
        .boxed()
    };
    let test = async {
        // First while the job is running, then while it awaits a retry.
        for (value, wait) in [("bad", 1), ("worse", 5), ("good", 60)] {
            save(&queue, value, 0).await;
            w.sleep(wait * SECOND).await;
        }
    };
    w.beside(&queue, 1, &handler, test).await;
    assert_eq!(w.notes(), ["bad", "worse", "good"]);
}

pub(crate) async fn a_successor_takes_over_from_a_snoozing_job(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            w.effect(&job, 2).await?;
            if *job == "polls" { Err(job.snooze(SECOND).into()) } else { Ok(()) }
        }
        .boxed()
    };
    let test = async {
        for (value, wait) in [("polls", 1), ("next", 60)] {
            save(&queue, value, 0).await;
            w.sleep(wait * SECOND).await;
        }
    };
    w.beside(&queue, 1, &handler, test).await;
    assert_eq!(w.notes(), ["polls", "next"]);
}

pub(crate) async fn a_successor_waits_for_stored_steps(w: &World) {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move {
            job.step("begin", async |_| w.effect(&format!("begin {}", *job), 1).await).await?;
            if job.last_error().is_none() {
                bail!("down");
            }
            w.note(format!("end {}", *job));
            Ok(())
        }
        .boxed()
    };
    let test = async {
        for (value, wait) in [("old", 5), ("new", 60)] {
            save(&queue, value, 0).await;
            w.sleep(wait * SECOND).await;
        }
    };
    w.beside(&queue, 1, &handler, test).await;
    assert_eq!(w.notes(), ["begin old", "end old", "begin new", "end new"]);
}

/// Makes pushes while "save 1" runs for a minute, and returns the order in which the jobs ran.
async fn order(w: &World, pushes: impl AsyncFnOnce(&JobQueue<String>)) -> Vec<String> {
    let queue = w.queue(|queue| queue);
    let handler = |job: Job<String>| {
        async move { w.effect(&job, if *job == "save 1" { 60 } else { 0 }).await.map(drop) }.boxed()
    };
    save(&queue, "save 1", 0).await;
    let test = async {
        w.sleep(SECOND).await;
        pushes(&queue).await;
        w.sleep(2 * MINUTE).await;
    };
    w.beside(&queue, 4, &handler, test).await;
    w.notes()
}

pub(crate) async fn a_successor_keeps_its_place_in_its_key(w: &World) {
    let order = order(w, async |queue| {
        push_to_key(queue, "rename", 0).await;
        save(queue, "save 2", 0).await;
        push_to_key(queue, "delete", 0).await;
        save(queue, "save 3", 0).await;
    });
    assert_eq!(order.await, ["save 1", "rename", "save 3", "delete"]);
}

pub(crate) async fn a_delayed_successor_takes_its_place_when_it_is_due(w: &World) {
    let order = order(w, async |queue| {
        save(queue, "save 2", 10).await;
        push_to_key(queue, "after 15 s", 15).await;
        push_to_key(queue, "after 5 s", 5).await;
        push_to_key(queue, "now", 0).await;
        w.sleep(20 * SECOND).await;
        push_to_key(queue, "delete", 0).await;
    });
    assert_eq!(order.await, ["save 1", "now", "after 5 s", "save 2", "after 15 s", "delete"]);
}
