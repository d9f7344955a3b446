//! Four processes share groups with concurrency limits while one is killed, and jobs are cancelled, paused, snoozed,
//! replaced and awaited.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use mtaio::RuntimeExt;
use mtaio_jobs::store::Priority;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use super::worker::{Worker, as_child, queue};
use super::{LEASE, Log, PARENT, PROCESSES, Running};
use crate::common::hosts::{On, on_tokio, watched};

const MAX_RUNNING: usize = 6;
const MAX_PER_GROUP: usize = 2;
const JOBS: u32 = 240;
const KEYS: u32 = 12;
const GROUPS: u32 = 4;
/// The id and key of a job that is repeatedly replaced.
const LATEST: &str = "latest";
/// The id and key of the jobs that only end when they are cancelled.
const ENDLESS: &str = "endless";

fn exports(on: &On, port: u16) -> JobQueue<u32> {
    let builder = JobQueue::builder("exports").lease(LEASE).max_running(MAX_RUNNING as u64);
    queue(on, port, builder.max_running_per_group(MAX_PER_GROUP as u64))
}

/// The body of a child process. Does nothing in a normal test run.
#[test]
#[ignore = "needs redis-server"]
fn child() {
    as_child(async |on, port, log| {
        let queue = exports(&on, port);
        let run = queue.run(3, async |job: Job<u32>| {
            let (key, group) = (job.key().unwrap_or_default(), job.group().unwrap_or("none"));
            let line = format!("{key} {group} {}", *job);
            log.note("starts", &line);
            let _running = Running(log.clone(), line.clone());
            if key == ENDLESS {
                job.cancelled().await;
                anyhow::bail!("cancelled");
            }
            on.rt.sleep(ms(10)).await;
            match on.rt.entropy() % 8 {
                0 => return Err(job.snooze(ms(20)).into()),
                1 => anyhow::bail!("no luck"),
                _ => log.note("writes", &line),
            }
            Ok(job.set_result(&*job)?)
        });
        run.await.into_result().unwrap();
    });
}

#[test]
#[ignore = "needs redis-server"]
fn caps_and_order_hold_while_jobs_are_controlled() {
    watched("control", || on_tokio(operate));
}

async fn operate(on: On) {
    let server = Server::start();
    let (queue, log) = (exports(&on, server.port()), Log(server.path("log"), PARENT));
    fs::write(&log.0, "").expect("`write` should succeed");
    let read = || fs::read_to_string(&log.0).expect("`read_to_string` should succeed");
    let spawn = |number| Some(Worker::spawn("control", number, server.port(), &log.0));
    let mut workers: Vec<_> = (0..PROCESSES).map(spawn).collect();

    // One process dies while holding a slot and a key.
    queue.push(&0).id(ENDLESS).key(ENDLESS).group(0).await.expect("`push` should succeed");
    on.until("it doesn't start", async || read().contains("starts endless")).await;
    let victim: usize = read()[..1].parse().expect("expected a number");
    log.note("kills", format_args!("{victim} - 0"));
    workers[victim] = None;

    let mut cancelled = BTreeSet::new();
    for job in 0..JOBS {
        let priority = [Priority::Low, Priority::Normal, Priority::High][job as usize % 5 % 3];
        let push = queue.push(&job).id(job).key(job % KEYS).group(job % GROUPS);
        push.priority(priority).await.expect("`push` should succeed");
        if job % 10 == 9 {
            let target = job - (on.rt.entropy() % 10) as u32;
            if queue.cancel(&target.to_string()).await.expect("`cancel` should succeed") {
                cancelled.insert(target);
            }
            queue
                .push(&job)
                .id(LATEST)
                .key(LATEST)
                .replace()
                .await
                .expect("`replace` should succeed");
            on.rt.sleep(ms(20)).await;
        }
    }
    on.until("it isn't taken over", async || read().matches("starts endless").count() > 1).await;
    assert!(queue.cancel(ENDLESS).await.expect("`cancel` should succeed"));
    assert_eq!(
        queue.wait(ENDLESS).await.expect("the task should finish").state,
        JobState::Cancelled
    );

    assert!(queue.pause().await.expect("`pause` should succeed"));
    on.until("jobs still run", async || queue.counts().await.is_ok_and(|n| n.running == 0)).await;
    log.note("pauses", "- - 0");
    queue.push(&JOBS).id(LATEST).key(LATEST).replace().await.expect("`replace` should succeed");
    on.rt.sleep(ms(300)).await;
    log.note("resumes", "- - 0");
    assert!(queue.resume().await.expect("`resume` should succeed"));

    let latest = queue.wait(LATEST).await.expect("the task should finish");
    assert_eq!(latest.result().expect("expected a number"), Some(JOBS));
    let mut succeeded = BTreeSet::new();
    for job in 0..JOBS {
        let status = queue.wait(&job.to_string()).await.expect("the task should finish");
        if status.state == JobState::Succeeded {
            assert_eq!(status.result().expect("expected a number"), Some(job));
            succeeded.insert(job);
        } else {
            assert!(status.state == JobState::Cancelled && cancelled.contains(&job), "{status:?}");
        }
    }
    assert_eq!(server.say("EXISTS mtaio:jobs:{exports}:groups mtaio:jobs:{exports}:index"), ":0");
    assert_eq!(server.say("HGET mtaio:jobs:{exports} running"), "0", "a slot has leaked");
    drop(workers);
    check(&read(), &succeeded);
}

/// Replays the log.
fn check(log: &str, succeeded: &BTreeSet<u32>) {
    let (mut running, mut written) = (Vec::new(), BTreeMap::<&str, Vec<u32>>::new());
    let (mut is_paused, mut fullest_group) = (false, 0);
    for line in log.lines() {
        let [process, what, key, group, job] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        match what {
            "kills" => running.retain(|(other, _, _)| *other != key),
            "pauses" | "resumes" => is_paused = what == "pauses",
            "starts" => {
                assert!(!is_paused, "{line} while the queue is paused");
                assert!(running.iter().all(|(_, other, _)| *other != key), "{line}: {running:?}");
                running.push((process, key, group));
                let in_group = running.iter().filter(|(_, _, other)| *other == group).count();
                assert!(running.len() <= MAX_RUNNING && in_group <= MAX_PER_GROUP, "{running:?}");
                fullest_group = fullest_group.max(in_group);
            }
            "ends" => running.retain(|job| *job != (process, key, group)),
            _ => written.entry(key).or_default().push(job.parse().expect(line)),
        }
    }
    assert_eq!(fullest_group, MAX_PER_GROUP, "no cap was reached");
    for (key, jobs) in &written {
        assert!(jobs.is_sorted(), "the jobs of {key} ran in the order {jobs:?}");
    }
    written.remove(LATEST);
    assert_eq!(written.into_values().flatten().collect::<BTreeSet<_>>(), *succeeded);
}
