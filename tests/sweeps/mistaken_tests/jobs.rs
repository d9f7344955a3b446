//! Job queues, which give each job a random id.

use anyhow::ensure;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue, MemoryStore};

use super::world::{Table, World, secs};

mistakes! {
    a_lost_reply_charges_twice: Panicked after "should be charged once" in "job of `charges`";
    the_workers_are_never_stopped: Livelock in "jobs charges";
    a_handler_panics_and_the_test_waits: Livelock after "should have a card" in "job of `charges`";
    jobs_without_a_key_overtake_each_other: Panicked after "should run in order";
}

/// Returns a queue with three jobs.
async fn charges(w: &World, key: Option<&str>) -> JobQueue<u32> {
    let queue = JobQueue::builder("charges").max_attempts(10);
    let queue = queue.build(&w.rt, MemoryStore::new()).unwrap();
    for order in 0..3 {
        let push = queue.push(&order);
        if let Some(key) = key { push.key(key) } else { push }.await.unwrap();
    }
    queue
}

/// Without their random bits, the three jobs would have one id, and the twin would charge only one.
async fn a_lost_reply_charges_twice(w: World) {
    let queue = charges(&w, None).await;
    let charged = Table::default();
    let charge = {
        let charged = charged.clone();
        async move |job: Job<u32>| {
            if !(w.is_fixed && charged.contains(job.id())) {
                charged.insert(job.id());
            }
            ensure!(!w.sim.buggify(0.2), "the reply was lost");
            Ok(())
        }
    };
    queue.run(2, charge).spawned().until_empty().await.into_result().unwrap();
    assert_eq!(charged.len(), 3, "each order should be charged once");
}

async fn the_workers_are_never_stopped(w: World) {
    let queue = charges(&w, None).await;
    let stop = CancellationToken::new();
    let workers = w.rt.spawn_named("workers", {
        let stop = stop.clone();
        async move { queue.run(2, async |_: Job<u32>| anyhow::Ok(())).until(&stop).await }
    });

    w.rt.sleep(secs(5)).await;
    if w.is_fixed {
        stop.cancel();
    }
    assert_eq!(workers.await.unwrap().succeeded, 3);
}

async fn a_handler_panics_and_the_test_waits(w: World) {
    let queue = charges(&w, None).await;
    let stop = CancellationToken::new();
    let charge = {
        let stop = stop.clone();
        let charged = Table::default();
        async move |job: Job<u32>| {
            assert!(w.is_fixed || *job != 1, "the customer should have a card");
            charged.insert(*job);
            if charged.len() == 3 {
                stop.cancel();
            }
            anyhow::Ok(())
        }
    };
    queue.run(2, charge).spawned().until(&stop).await.into_result().unwrap();
}

async fn jobs_without_a_key_overtake_each_other(w: World) {
    let queue = charges(&w, w.is_fixed.then_some("account 7")).await;
    let charged = Table::default();
    let charge = async |job: Job<u32>| {
        w.query().await;
        charged.insert(*job);
        anyhow::Ok(())
    };
    queue.run(3, charge).until_empty().await.into_result().unwrap();
    assert!(charged.rows().is_sorted(), "an account's jobs should run in order");
}
