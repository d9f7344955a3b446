//! A process that is repeatedly killed while its jobs store steps.

use std::collections::BTreeMap;
use std::fs;

use mtaio::RuntimeExt;
use mtaio_jobs::{Job, JobExt, JobQueue, JobState};
use mtaio_runtime::Runtime;
use mtaio_test::ms;
use mtaio_test::redis::Server;

use super::until;
use super::worker::{Worker, as_child, queue};
use crate::common::hosts::{On, on_tokio, watched};

const KILLS: usize = 50;
const JOBS_PER_KILL: usize = 2;
const STEPS: u32 = 8;

fn orders(on: &On, port: u16) -> JobQueue<u32> {
    queue(on, port, JobQueue::builder("orders").lease(ms(1_000)))
}

/// The body of the child process. Does nothing in a normal test run.
#[test]
#[ignore = "needs redis-server"]
fn child() {
    as_child(async |on, port, log| {
        let queue = orders(&on, port);
        let run = queue.run(8, async |job: Job<u32>| {
            let mut sum = 0;
            for step in 0..STEPS {
                let line = format!("{}/{step} {}", job.id(), job.fence());
                let work = async |_| {
                    log.note("runs", &line);
                    on.rt.sleep(ms(1)).await;
                    anyhow::Ok(step)
                };
                sum += job.step(&step.to_string(), work).await?;
                log.note("returned", &line);
            }
            job.set_result(&sum)
        });
        run.await.into_result().unwrap();
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_step_that_has_returned_never_runs_again() {
    watched("steps", || on_tokio(kill_and_check));
}

async fn kill_and_check(on: On) {
    let server = Server::start();
    let (queue, log) = (orders(&on, server.port()), server.path("log"));
    fs::write(&log, "").expect("`write` should succeed");
    let size = || fs::metadata(&log).expect("`metadata` should succeed").len();
    for kill in 0..KILLS {
        let ids = kill * JOBS_PER_KILL..(kill + 1) * JOBS_PER_KILL;
        queue
            .push_all(ids.map(|id| queue.push(&0).id(id)))
            .await
            .expect("`push_all` should succeed");
        // The new jobs write more than this.
        let end = size() + 1 + on.rt.entropy() % 600;
        let _worker = Worker::spawn("steps", kill, server.port(), &log);
        until("no step runs", || size() >= end);
    }
    let worker = Worker::spawn("steps", KILLS, server.port(), &log);
    for id in 0..KILLS * JOBS_PER_KILL {
        let status = queue.wait(&id.to_string()).await.expect("the task should finish");
        assert_eq!(status.state, JobState::Succeeded);
        assert_eq!(status.result::<u32>().expect("expected a number"), Some((0..STEPS).sum()));
    }
    drop(worker);

    // For each step, the first attempt in which its call returned.
    let (mut returned, mut resumed) = (BTreeMap::new(), 0);
    let text = fs::read_to_string(&log).expect("`read_to_string` should succeed");
    for line in text.lines() {
        let [_, what, step, fence] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let fence: u64 = fence.parse().expect(line);
        if what == "returned" {
            resumed += u32::from(*returned.entry(step).or_insert(fence) < fence);
        } else {
            // An earlier attempt may still run if its process has stalled.
            assert!(returned.get(step).is_none_or(|first| fence < *first), "{step} ran again");
        }
    }
    println!("{resumed} steps were read instead of run again");
    assert!(resumed > 0, "no kill has interrupted a job");
}
