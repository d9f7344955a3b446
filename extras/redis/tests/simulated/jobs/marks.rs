//! Marks, such as the reason for a delay, and the push times and positions that they keep.

use std::collections::BTreeSet;
use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{Command, End, Ended, Hold, JobStore, Start};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::redis::Reply;

use super::World;
use super::formats::{format, info, keys};
use super::process::{HOUR, MINUTE, Process, ids, job, replacement};

fn open(sim: &Sim) -> (World, Process) {
    let world = World::new(sim);
    let process = Process::new(sim, &world, "jobs");
    (world, process)
}

#[test]
fn marks_do_not_raise_the_format() {
    Sim::run(0, |sim| async move {
        let (world, process) = open(&sim);
        process.push(job("run", None)).await;
        process.attempt(End::failed("busy", HOUR).with_history(b"one".into())).await;
        assert_eq!(process.control(Command::Displace(ids("run"))).await, 1);
        assert!(process.attempt(End::given_up("displaced")).await.is_displaced);

        let record = process.find("run").await;
        assert_eq!((record.is_displaced, &*record.history), (true, &b"one"[..]));
        assert_eq!(format(&world), "1");
    });
}

#[test]
fn a_successor_keeps_its_position() {
    Sim::run(0, |sim| async move {
        let (world, process) = open(&sim);
        process.push(job("save", Some("key"))).await;
        let running = process.take().await;
        process.push(replacement("save", Some("key"), "save 2")).await;
        process.push(job("delete", Some("key"))).await;

        process.end(&running, End::Finished).await;
        assert_eq!(process.drain().await, ["save 2", "delete"]);
        assert!(!keys(&world).iter().any(|key| key.ends_with(":lines")));
    });
}

#[test]
fn a_delayed_successor_joins_its_key_when_it_is_due_even_if_nobody_calls() {
    Sim::run(0, |sim| async move {
        let (_world, process) = open(&sim);
        process.push(job("save", Some("key"))).await;
        process.take().await;
        for (id, seconds) in [("late", 30), ("save", 20), ("early", 10)] {
            let mut job = replacement(id, Some("key"), id);
            job.delay = Duration::from_secs(seconds);
            process.push(job).await;
        }
        // The lease expires after all of them are due.
        sim.sleep(2 * MINUTE).await;
        assert_eq!(process.drain().await, ["early", "save", "late"]);
    });
}

#[test]
fn a_job_that_runs_now_does_not_overtake_a_backlog_of_due_jobs() {
    Sim::run(0, |sim| async move {
        let (_world, process) = open(&sim);
        let mut expected: Vec<String> = (0..70).map(|number| number.to_string()).collect();
        let due = expected.iter().map(|id| (&**id, MINUTE));
        for (id, delay) in [("last", HOUR)].into_iter().chain(due) {
            let mut job = job(id, Some("key"));
            job.delay = delay;
            process.push(job).await;
        }
        sim.sleep(MINUTE).await;
        assert_eq!(process.control(Command::RunNow(ids("last"), None)).await, 1);
        expected.push("last".into());
        assert_eq!(process.drain().await, expected);
    });
}

#[test]
fn push_times_are_unique_while_the_clock_stands_still() {
    Sim::run(0, |sim| async move {
        let (_world, process) = open(&sim);
        let (began, mut times) = (sim.wall_clock(), BTreeSet::new());
        // The next push finds a job that runs, has ended, is dead, has failed or has not started.
        let ends = [End::Finished, End::given_up("no"), End::failed("no", HOUR), End::GivenBack];
        for end in ends.iter().cycle().take(8) {
            process.push(replacement("a", None, "first")).await;
            let first = process.take().await;
            process.push(replacement("a", None, "replaced")).await;
            process.push(replacement("a", None, "successor")).await;
            process.end(&first, end.clone()).await;
            let successor = process.attempt(end.clone()).await;
            assert_eq!(successor.payload, b"successor");
            assert!(times.insert(first.pushed_at) && times.insert(successor.pushed_at));
        }
        assert_eq!(sim.wall_clock(), began);
    });
}

#[test]
fn a_take_says_how_long_a_job_was_ready_in_both_formats() {
    Sim::run(0, |sim| async move {
        let (_world, process) = open(&sim);
        for group in [None, Some("ada".to_owned())] {
            let mut job = replacement("a", None, "a");
            (job.replace, job.group) = (job.replace.filter(|_| group.is_some()), group);
            process.push(job).await;
            process.attempt(End::failed("busy", HOUR)).await;
            sim.sleep(MINUTE).await;
            assert_eq!(process.control(Command::RunNow(ids("a"), None)).await, 1);
            sim.sleep(Duration::from_secs(7)).await;
            let waited = process.attempt(End::Finished).await.waited.unwrap();
            assert_eq!(waited.as_secs_f64().round(), 7.0);
        }
    });
}

#[test]
fn a_take_of_several_calls_reports_all_overruled_outcomes() {
    Sim::run(0, |sim| async move {
        let (_world, process) = open(&sim);
        let ended = |fence| Ended::new(Start::new("gone", fence), End::Finished);
        let taken =
            process.store.take(&process.info, (1..=250).map(ended).collect(), 0).await.unwrap();
        assert!(taken.overruled.into_iter().eq((1..=250).map(|fence| (fence, Hold::Lost))));
    });
}

#[test]
fn reads_and_commands_neither_store_nor_apply_their_limits() {
    Sim::run(0, |sim| async move {
        let (world, process) = open(&sim);
        let builder = JobQueue::builder("jobs").lease(HOUR).remember(MINUTE, 1).max_running(1);
        let builder = builder.max_result_size(1).max_result_bytes(1);
        let store = RedisJobs::new(&world.client());
        let admin = Process { info: info(&builder.build(&sim, store.clone()).unwrap()), store };
        for id in ["done", "a", "b"] {
            process.push(job(id, None)).await;
        }
        process.attempt(End::succeeded("result")).await;
        assert_eq!(admin.control(Command::Cancel(ids("a"))).await, 1);
        assert_eq!(admin.store.remove(&admin.info, ids("b")).await.unwrap(), 1);
        assert_eq!(admin.store.counts(&admin.info).await.unwrap().remembered, 3);
        assert_eq!(admin.find("done").await.result.unwrap(), b"result");
        for (field, value) in [("lease", "60000000"), ("format", "1")] {
            let stored = world.redis.call(&[b"HGET", b"mtaio:jobs:{jobs}", field.as_bytes()]);
            assert_eq!(stored, Reply::Bulk(value.into()), "{field}");
        }
        let taken = admin.store.take(&admin.info, Vec::new(), 0).await.unwrap();
        assert_eq!(taken.counts.remembered, 1);
    });
}
