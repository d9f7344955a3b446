//! Compatibility with data and instances from commits 1b6d3ad6 and 5486bf56, and what a queue leaves on the
//! server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use mtaio::limit::Rate;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_jobs::store::{
    End, Ended, JobStore, NewJob, Priority, QueueInfo, Start, Started, StoreError,
};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::redis::Reply;
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::World;
use super::first_release::FirstRelease;
use super::second_release::SecondRelease;

const MINUTE: Duration = Duration::from_secs(60);

fn queue(sim: &Sim, store: impl JobStore) -> JobQueue<String> {
    JobQueue::builder("jobs").remember(5 * MINUTE, 1_000).build(sim, store).unwrap()
}

pub(super) fn info(queue: &JobQueue<String>) -> QueueInfo {
    queue.push(&String::new()).into_new_job().unwrap().0.clone()
}

fn ended(job: &Started, end: End) -> Ended {
    Ended::new(Start::new(job.id.clone(), job.fence), end)
}

pub(super) fn keys(world: &World) -> Vec<String> {
    let Reply::Array(keys) = world.redis.call(&[b"KEYS", b"*"]) else {
        panic!("expected an array of keys")
    };
    let text = |key| if let Reply::Bulk(key) = key { String::from_utf8(key).ok() } else { None };
    keys.into_iter().map(|key| text(key).unwrap()).collect()
}

/// Runs jobs until none is left, and returns their payloads.
async fn run_all(queue: &JobQueue<String>) -> Vec<String> {
    let done = Mutex::new(Vec::new());
    let run = queue.run(1, async |job: Job<String>| {
        done.lock().unwrap().push((*job).clone());
        job.set_result(&*job)
    });
    run.until_empty().await.into_result().unwrap();
    done.into_inner().unwrap()
}

/// Leaves a job in each state, whose id and payload name that state.
async fn write_every_state(old: &FirstRelease, info: &QueueInfo) {
    let push = async |id: &str, key: Option<&str>, delay: Duration| {
        let mut job = NewJob::new(id, format!("{id:?}"));
        (job.key, job.delay) = (key.map(Into::into), delay);
        assert!(old.push(info, job).await.unwrap().is_new);
    };
    for id in ["finished", "dead", "failed", "running", "removed"] {
        push(id, Some(id), Duration::ZERO).await;
    }
    let taken = old.take(info, Vec::new(), 5).await.unwrap().jobs;
    let ends = [End::Finished, End::given_up("broken"), End::failed("busy", MINUTE)];
    let ends = taken.iter().zip(ends).map(|(job, end)| ended(job, end));
    old.take(info, ends.collect(), 0).await.unwrap();
    assert_eq!(old.remove(info, vec!["removed".into()]).await.unwrap(), 1);
    push("ready", None, Duration::ZERO).await;
    push("in line", Some("failed"), Duration::ZERO).await;
    push("delayed", None, 2 * MINUTE).await;
}

#[test]
fn jobs_of_the_first_format_open_in_every_state() {
    for raises_format in [false, true] {
        Sim::run(0, |sim| async move {
            let world = World::new(&sim);
            let queue = queue(&sim, RedisJobs::new(&world.client()));
            write_every_state(&FirstRelease(world.client()), &info(&queue)).await;
            if raises_format {
                assert!(queue.pause().await.unwrap() && queue.resume().await.unwrap());
            }
            for (state, ids) in [
                (JobState::Waiting, &["ready", "in line"][..]),
                (JobState::Delayed, &["failed", "delayed"]),
                (JobState::Running, &["running"]),
                (JobState::Dead, &["dead"]),
                (JobState::Cancelled, &["removed"]),
                (JobState::Ended, &["finished"]),
                (JobState::Succeeded, &[]),
            ] {
                let page = queue.list(state).await.unwrap();
                assert_eq!(page.jobs.iter().map(|job| &*job.id).collect::<Vec<_>>(), ids);
                for id in ids {
                    assert_eq!(queue.status(id).await.unwrap().state, state, "{id}");
                }
            }
            let dead = queue.status("dead").await.unwrap();
            assert_eq!((dead.attempts, dead.last_error.as_deref()), (1, Some("broken")));
            assert!(queue.retry("dead").await.unwrap());
            let expected = ["ready", "dead", "running", "failed", "in line", "delayed"];
            assert_eq!(run_all(&queue).await, expected);
            assert_eq!(queue.counts().await.unwrap().remembered, 8);
        });
    }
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
fn features_that_the_first_release_would_ignore_stop_it() {
    for feature in 0..10 {
        Sim::run(0, |sim| async move {
            let world = World::new(&sim);
            let store = RedisJobs::new(&world.client());
            let (new, old) =
                (queue(&sim, store.clone()), queue(&sim, FirstRelease(world.client())));
            let job = "job".to_owned();
            old.push(&job).id("first").await.unwrap();
            match feature {
                0 => drop(new.push(&job).group("ada").await.unwrap()),
                1 => drop(new.push(&job).priority(Priority::High).await.unwrap()),
                2 => drop(new.push(&job).header("trace", 7).await.unwrap()),
                3 => drop(new.push(&job).id("first").replace().await.unwrap()),
                4 => assert!(new.pause().await.unwrap()),
                5 => assert!(new.group("ada").pause().await.unwrap()),
                6 => run_once(&sim, &new, Work::Checkpoint).await,
                7 => run_once(&sim, &new, Work::CancelItself).await,
                8 => run_once(&sim, &new, Work::Progress).await,
                _ => {
                    let capped = JobQueue::builder("jobs").max_running(1).build(&sim, store);
                    run_once(&sim, &capped.unwrap(), Work::Nothing).await;
                }
            }
            let error = old.counts().await.unwrap_err();
            assert!(matches!(error, StoreError::Newer { found: 2, .. }), "{feature}: {error}");
        });
    }
}

#[test]
fn no_status_is_wrong_beside_the_first_release() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        let new = queue(&sim, RedisJobs::new(&world.client()));
        // Only the last id stays in the deduplication window.
        let old = JobQueue::<String>::builder("jobs").remember(MINUTE, 1);
        let old = old.build(&sim, FirstRelease(world.client())).unwrap();
        let job = "job".to_owned();
        new.push_all(["a", "b", "c"].map(|id| new.push(&job).id(id))).await.unwrap();
        assert!(new.cancel("c").await.unwrap());
        run_all(&new).await;
        assert_eq!(new.result::<String>("a").await.unwrap().as_deref(), Some("job"));
        assert_eq!(new.wait("c").await.unwrap().state, JobState::Cancelled);

        sim.sleep(5 * MINUTE - ms(30_000)).await;
        old.push(&job).id("d").await.unwrap();
        assert!(old.remove("d").await.unwrap());
        assert_eq!(new.status("a").await.unwrap().state, JobState::Unknown);
        // Now the outcome and the result of the earlier `a` are still on the server.
        assert!(old.push(&job).id("a").await.unwrap().is_new);
        run_once(&sim, &old, Work::Nothing).await;
        let status = new.status("a").await.unwrap();
        assert_eq!((status.state, status.result_json), (JobState::Ended, None));
        assert_eq!(new.list(JobState::Succeeded).await.unwrap().jobs.len(), 0);

        sim.sleep(2 * MINUTE).await;
        assert_eq!(old.counts().await.unwrap().remembered, 0);
        new.counts().await.unwrap();
        assert_eq!(keys(&world), ["mtaio:jobs:{jobs}"], "the outcomes should have expired");
    });
}

#[test]
fn both_releases_share_a_queue() {
    Sim::explore(Explore::new().seeds(0..10), |sim| async move {
        let world = World::new(&sim);
        let new = super::queue(&sim, RedisJobs::new(&world.client()));
        let queues = [new, super::queue(&sim, FirstRelease(world.client()))];
        let (stop, done) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
        let runs = [0, 1].map(|release| {
            let (rt, queue, stop, done) =
                (sim.clone(), queues[release].clone(), stop.clone(), done.clone());
            sim.spawn(async move {
                let run = queue.run(2, async |job: Job<String>| {
                    // Some take longer than the lease.
                    rt.sleep(ms(rt.entropy() % 1_200)).await;
                    if rt.entropy() % 4 == 0 {
                        return Err("no luck");
                    }
                    done.lock().unwrap().push((job.parse::<u64>().unwrap(), release));
                    Ok(())
                });
                run.until(&stop).await.into_result().unwrap();
            })
        });
        for number in 0..30_u64 {
            let (first, job) = (sim.entropy() as usize % 2, number.to_string());
            for (queue, is_new) in [(&queues[first], true), (&queues[1 - first], false)] {
                assert_eq!(
                    queue.push(&job).id(number).key(number % 5).await.unwrap().is_new,
                    is_new
                );
            }
        }
        let mut states = Vec::new();
        for number in 0..30 {
            states.push(queues[0].wait(&number.to_string()).await.unwrap().state);
        }
        stop.cancel();
        assert!(join_all(runs).await.iter().all(Result::is_ok));

        let mut done = done.lock().unwrap();
        assert!([0, 1].iter().all(|release| done.iter().any(|(_, by)| by == release)), "{done:?}");
        for (number, release) in &*done {
            assert_eq!(states[*number as usize], [JobState::Succeeded, JobState::Ended][*release]);
        }
        done.sort_by_key(|(number, _)| number % 5);
        let expected = (0..5).flat_map(|key| (key..30).step_by(5));
        assert!(done.iter().map(|(number, _)| *number).eq(expected), "{done:?}");
    });
}

#[test]
fn workers_of_the_second_release_share_jobs_that_fail_snooze_and_store_steps() {
    Sim::explore(Explore::new().seeds(0..5), |sim| async move {
        let world = World::new(&sim);
        let new = super::queue(&sim, RedisJobs::new(&world.client()));
        let queues = [new, super::queue(&sim, SecondRelease(world.client()))];
        for number in 0..30_usize {
            queues[number % 2].push(&number.to_string()).id(number).key(number % 5).await.unwrap();
        }
        let (stop, charged) = (CancellationToken::new(), Mutex::new(Vec::new()));
        let done = Mutex::new(Vec::new());
        let work = async |release: usize| {
            let run = queues[release].run(2, async |job: Job<String>| {
                let number: usize = job.parse()?;
                let charge = async {
                    charged.lock().unwrap().push(number);
                    anyhow::Ok(())
                };
                job.step("charge", |_| charge).await?;
                sim.sleep(ms(sim.entropy() % 100)).await;
                match sim.entropy() % 3 {
                    0 => anyhow::bail!("no luck"),
                    1 => return Err(job.snooze(ms(50)).into()),
                    _ => done.lock().unwrap().push((number, release)),
                }
                if done.lock().unwrap().len() == 30 {
                    stop.cancel();
                }
                Ok(())
            });
            run.until(&stop).await.into_result().unwrap();
        };
        join_all([0, 1].map(work)).await;

        let mut done = done.into_inner().unwrap();
        assert!([0, 1].iter().all(|release| done.iter().any(|(_, by)| by == release)), "{done:?}");
        let mut charged = charged.into_inner().unwrap();
        done.sort_by_key(|(number, _)| number % 5);
        charged.sort_by_key(|number| number % 5);
        assert!(charged.iter().copied().eq((0..5).flat_map(|key| (key..30).step_by(5))));
        assert!(done.iter().map(|(number, _)| number).eq(&charged), "{done:?}");
        assert_eq!(queues[0].counts().await.unwrap().jobs(), 0);
    });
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
