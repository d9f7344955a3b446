//! Queues as earlier releases stored them, from the files in `tests/data`.

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use mtaio_jobs::store::{Command, DelayReason, End, Ended, Hold, JobStore, Start, StoredStep};
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::redis::Reply;

use super::World;
use super::formats::keys;
use super::process::{HOUR, Process, ids};
use crate::common::commands;
use crate::support::marked::expect_marks;

const SECOND: Duration = Duration::from_secs(1);

/// When the first job of each fixture was pushed, since 1970.
const BEGIN: Duration = Duration::from_secs(1_800_000_000);

const FORMAT_2: &str = include_str!("../../data/format_2.txt");
const STALE_MARKS: &str = include_str!("../../data/stale_marks.txt");

/// Returns a server with the data of a fixture, and sets the clock to `elapsed` after [`BEGIN`].
fn restore(sim: &Sim, fixture: &str, elapsed: Duration) -> World {
    sim.set_wall_clock(UNIX_EPOCH + BEGIN + elapsed);
    let world = World::new(sim);
    for command in commands(fixture) {
        assert_eq!(world.redis.call(&command), Reply::Integer(1), "{command:?}");
    }
    world
}

/// Ends an attempt that a fixture has in progress, and returns why it was overruled, if it was.
async fn end(process: &Process, id: &str, fence: u64, end: End) -> Option<Hold> {
    let ended = vec![Ended::new(Start::new(id, fence), end)];
    let taken = process.store.take(&process.info, ended, 0).await.unwrap();
    taken.overruled.into_iter().next().map(|(_, hold)| hold)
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

#[test]
fn jobs_of_format_1_open_in_every_state() {
    for raises_format in [false, true] {
        Sim::run(0, |sim| async move {
            let world = restore(&sim, include_str!("../../data/format_1.txt"), SECOND);
            let store = RedisJobs::new(&world.client());
            let queue = JobQueue::<String>::builder("jobs").build(&sim, store).unwrap();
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

#[test]
fn jobs_of_format_2_open_whole_without_marks() {
    const REMOVED_FENCE: u64 = 1_800_000_060_012_001;
    const RUNNING_FENCE: u64 = 1_800_000_060_013_001;

    Sim::run(0, |sim| async move {
        let world = restore(&sim, FORMAT_2, 90 * SECOND);
        let process = Process::new(&sim, &world, "jobs");

        let dead = process.find("dead").await;
        assert_eq!(dead.last_error.as_deref(), Some("broken"));
        assert_eq!(dead.dead_for.unwrap().as_secs_f64().round(), 30.0);
        assert_eq!(process.find("removed").await.state, JobState::Cancelled);
        assert_eq!(process.find("scheduled").await.delay_reason, Some(DelayReason::Scheduled));
        for id in ["asleep", "failed"] {
            let record = process.find(id).await;
            assert_eq!((record.state, record.delay_reason), (JobState::Delayed, None));
            assert_eq!(process.control(Command::Displace(ids(id))).await, 0);
            let only = Some(DelayReason::AwaitingRetry);
            assert_eq!(process.control(Command::RunNow(ids(id), only)).await, 0);
            assert_eq!(process.control(Command::RunNow(ids(id), None)).await, 1);
        }

        let woken = process.attempt(End::Finished).await;
        assert_eq!((woken.is_woken, woken.steps), (true, vec![StoredStep::new("charge", "7")]));
        let failed = process.attempt(End::Finished).await;
        assert_eq!((failed.last_error.as_deref(), failed.attempt), (Some("busy"), 2));
        assert_eq!((failed.was_postponed, failed.is_woken), (None, false));

        let overruled = end(&process, "removed", REMOVED_FENCE, End::Finished).await;
        assert_eq!(overruled, Some(Hold::Cancelled));
        assert_eq!(end(&process, "running", RUNNING_FENCE, End::failed("busy", HOUR)).await, None);
        assert_eq!(process.drain().await, ["behind", "successor"]);
    });
}

#[test]
fn groups_priorities_and_outcomes_of_format_2_open_whole() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, FORMAT_2, 61 * SECOND);
        let process = Process::new(&sim, &world, "groups");

        let done = process.find("done").await;
        assert_eq!((done.state, done.result), (JobState::Succeeded, Some(b"42".to_vec())));
        assert_eq!(process.find("cancelled").await.state, JobState::Cancelled);

        for id in ["high", "normal", "low"] {
            assert_eq!(process.attempt(End::Finished).await.id, id);
        }
        assert_eq!(process.control(Command::ResumeGroup("bob".into())).await, 1);
        assert_eq!(process.drain().await, ["paused"]);
    });
}

#[test]
fn a_queue_with_marks_is_read() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, include_str!("../../data/marks.txt"), Duration::ZERO);
        expect_marks(&sim, RedisJobs::new(&world.client())).await;
    });
}

#[test]
fn a_stale_reason_for_a_delay_is_unknown_and_ends_with_its_job() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, STALE_MARKS, SECOND);
        let process = Process::new(&sim, &world, "delayed");

        assert_eq!(process.find("a").await.delay_reason, None);
        assert_eq!(process.control(Command::Displace(ids("a"))).await, 0);
        // Rewriting the job doesn't revive what was stale.
        assert_eq!(process.control(Command::RunNow(ids("a"), None)).await, 1);
        let job = process.attempt(End::Finished).await;
        assert_eq!((job.was_postponed, &*job.history), (None, &b"one"[..]));

        let is_left = |part| keys(&world).contains(&format!("mtaio:jobs:{{delayed}}:{part}"));
        assert!(!is_left("details") && !is_left("index"));
    });
}

#[test]
fn a_stale_mark_does_not_displace_a_job() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, STALE_MARKS, SECOND);
        assert!(!Process::new(&sim, &world, "taken").take().await.is_displaced);
    });
}

#[test]
fn a_job_inherits_no_marks_from_an_earlier_one_with_its_id() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, STALE_MARKS, SECOND);
        let process = Process::new(&sim, &world, "reused");

        let record = process.find("a").await;
        assert_eq!((record.delay_reason, record.history), (None, Vec::new()));
        assert_eq!(process.control(Command::RunNow(ids("a"), None)).await, 1);
        process.attempt(End::failed("busy", Duration::ZERO)).await;
        assert_eq!(process.attempt(End::Finished).await.history, b"");
    });
}

#[test]
fn a_successor_inherits_no_position_from_stale_marks() {
    const FENCE: u64 = 1_800_000_000_018_000;

    Sim::run(0, |sim| async move {
        let world = restore(&sim, STALE_MARKS, SECOND);
        let process = Process::new(&sim, &world, "successor");

        assert_eq!(end(&process, "save", FENCE, End::Finished).await, None);
        assert_eq!(process.drain().await, ["delete", "save 3"]);
    });
}

#[test]
fn a_job_inherits_no_outcome_from_an_earlier_one_with_its_id() {
    Sim::run(0, |sim| async move {
        let world = restore(&sim, STALE_MARKS, SECOND);
        let store = RedisJobs::new(&world.client());
        let queue = JobQueue::<String>::builder("outcome").build(&sim, store).unwrap();

        let status = queue.status("a").await.unwrap();
        assert_eq!((status.state, status.result_json), (JobState::Ended, None));
        assert_eq!(queue.list(JobState::Succeeded).await.unwrap().jobs.len(), 0);
    });
}
