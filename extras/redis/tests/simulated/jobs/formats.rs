//! What raises the format of a queue, and what a queue leaves on the server.

use std::time::Duration;

use mtaio::limit::Rate;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::store::{JobStore, Priority, QueueInfo};
use mtaio_jobs::{Job, JobExt, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::redis::Reply;
use mtaio_test::ms;

use super::World;

const MINUTE: Duration = Duration::from_mins(1);

fn queue(sim: &Sim, store: impl JobStore) -> JobQueue<String> {
    JobQueue::builder("jobs").remember(5 * MINUTE, 1_000).build(sim, store).unwrap()
}

pub(super) fn info(queue: &JobQueue<String>) -> QueueInfo {
    queue.push(&String::new()).into_new_job().unwrap().0.clone()
}

/// Returns the stored format of the queue `jobs`.
pub(super) fn format(world: &World) -> String {
    let reply = world.redis.call(&[b"HGET", b"mtaio:jobs:{jobs}", b"format"]);
    let Reply::Bulk(format) = reply else { panic!("{reply:?}") };
    String::from_utf8(format).unwrap()
}

pub(super) fn keys(world: &World) -> Vec<String> {
    let Reply::Array(keys) = world.redis.call(&[b"KEYS", b"*"]) else {
        panic!("expected an array of keys")
    };
    let text = |key| if let Reply::Bulk(key) = key { String::from_utf8(key).ok() } else { None };
    keys.into_iter().map(|key| text(key).unwrap()).collect()
}

/// What a job does before it succeeds.
#[derive(Clone, Copy)]
enum Work {
    Nothing,
    Checkpoint,
    CancelItself,
    Progress,
}

/// Runs one job.
async fn run_once(sim: &Sim, queue: &JobQueue<String>, work: Work) {
    let stop = CancellationToken::new();
    let run = queue.run(1, async |job: Job<String>| {
        match work {
            Work::Nothing => {}
            Work::Checkpoint => job.checkpoint(&1).await?,
            Work::CancelItself => anyhow::ensure!(queue.cancel(job.id()).await?),
            Work::Progress => job.set_progress(0.5),
        }
        sim.sleep(ms(2_000)).await;
        stop.cancel();
        anyhow::Ok(())
    });
    assert_eq!(run.until(&stop).await.succeeded, 1);
}

#[test]
fn each_feature_of_format_2_raises_the_format() {
    for feature in 0..10 {
        Sim::run(0, |sim| async move {
            let world = World::new(&sim);
            let store = RedisJobs::new(&world.client());
            let queue = queue(&sim, store.clone());
            let job = "job".to_owned();
            queue.push(&job).id("first").await.unwrap();
            assert_eq!(format(&world), "1");

            match feature {
                0 => drop(queue.push(&job).group("ada").await.unwrap()),
                1 => drop(queue.push(&job).priority(Priority::High).await.unwrap()),
                2 => drop(queue.push(&job).header("trace", 7).await.unwrap()),
                3 => drop(queue.push(&job).id("first").replace().await.unwrap()),
                4 => assert!(queue.pause().await.unwrap()),
                5 => assert!(queue.group("ada").pause().await.unwrap()),
                6 => run_once(&sim, &queue, Work::Checkpoint).await,
                7 => run_once(&sim, &queue, Work::CancelItself).await,
                8 => run_once(&sim, &queue, Work::Progress).await,
                _ => {
                    let capped = JobQueue::builder("jobs").max_running(1).build(&sim, store);
                    run_once(&sim, &capped.unwrap(), Work::Nothing).await;
                }
            }
            assert_eq!(format(&world), "2", "{feature}");
        });
    }
}

#[test]
fn empty_groups_and_ended_jobs_leave_no_keys() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let builder = JobQueue::<String>::builder("jobs").remember(MINUTE, 1_000);
        let builder = builder.rate_per_group(Rate::per_minute(6).unwrap()).burst_per_group(3);
        let queue = builder.build(&sim, RedisJobs::new(&world.client())).unwrap();
        let job = "job".to_owned();
        let pushes = (0..200).map(|id| queue.push(&job).id(id).group(id % 100).header("trace", id));
        queue.push_all(pushes).await.unwrap();
        queue.group("nobody").pause_for(MINUTE).await.unwrap();
        assert_eq!(queue.group(7).cancel_all().await.unwrap(), 2);
        let run = queue.run(8, async |job: Job<String>| {
            job.checkpoint(&1).await?;
            job.set_result(&2)
        });
        assert_eq!(run.until_empty().await.succeeded, 198);
        assert_eq!(queue.counts().await.unwrap().groups, 0);

        sim.sleep(2 * MINUTE).await;
        for _ in 0..2 {
            queue.counts().await.unwrap();
        }
        assert_eq!(keys(&world), ["mtaio:jobs:{jobs}"]);
    });
}
