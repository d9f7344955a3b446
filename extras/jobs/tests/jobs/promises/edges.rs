//! Promises about moments that the main scenario seldom hits: a job starts during a bulk action, or
//! crashes in its last attempt.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};

use mtaio::queue::Queue;
use mtaio_jobs::{Job, JobQueue, JobState};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::net::{Host, Net};

use super::Connect;
use super::generator::{Dice, ms, secs};

const JOBS: u32 = 30;

pub(super) async fn scenario(mut dice: Dice, net: &Net, connect: &Connect) {
    bulk_actions_spare_jobs_that_have_started(&mut dice, net, connect).await;
    only_attempts_that_ran_are_counted(1 + dice.below(3) as u32, net, connect).await;
}

/// Workers keep taking the jobs that an operator has just listed as waiting.
async fn bulk_actions_spare_jobs_that_have_started(dice: &mut Dice, net: &Net, connect: &Connect) {
    let (operator, worker) = (net.host("operator"), net.host("worker"));
    let open = |host: &Host| JobQueue::<u32>::builder("bulk").build(host, connect(host)).unwrap();
    let queue = open(&operator);
    let numbers: Vec<_> = (0..JOBS).collect();
    queue.push_all(numbers.iter().map(|number| queue.push(number).id(number))).await.unwrap();

    let started = Arc::new(Mutex::new(BTreeSet::new()));
    let (served, rt, log) = (open(&worker), worker.clone(), Arc::clone(&started));
    let workers = worker.spawn(async move {
        let handle = async move |job: Job<u32>| {
            log.lock().unwrap().insert(*job);
            rt.sleep(ms(u64::from(*job % 5))).await;
            anyhow::Ok(())
        };
        served.run(3, handle).until_empty().await
    });
    while started.lock().unwrap().is_empty() {
        operator.sleep(ms(1)).await;
    }
    operator.sleep(dice.time(ms(10))).await;

    let waiting = queue.select(JobState::Waiting);
    let changed = if dice.percent(50) { waiting.cancel().await } else { waiting.remove().await };
    workers.await.unwrap().into_result().unwrap();

    let statuses = queue.statuses(&numbers).await.unwrap();
    let started = started.lock().unwrap();
    for (number, status) in numbers.iter().zip(statuses) {
        let has_started = started.contains(number);
        let expected = if has_started { JobState::Succeeded } else { JobState::Cancelled };
        assert_eq!(status.state, expected, "job {number}, of which {started:?} have started");
    }
    assert_eq!(changed.unwrap(), numbers.len() - started.len());
}

/// Each attempt crashes its process. The take that finds no attempt left is not one itself.
async fn only_attempts_that_ran_are_counted(max_attempts: u32, net: &Net, connect: &Connect) {
    let open = |host: &Host| {
        let queue = JobQueue::<u32>::builder("crashes").max_attempts(max_attempts).lease(secs(1));
        queue.build(host, connect(host)).unwrap()
    };
    let attempts = Arc::new(Queue::unbounded());
    let start = |host: &Host| {
        let (queue, attempts) = (open(host), Arc::clone(&attempts));
        let handle = async move |job: Job<u32>| {
            attempts.try_put(job.attempt()).unwrap();
            pending::<anyhow::Result<()>>().await
        };
        host.spawn(async move { queue.run(1, handle).await }).detach();
    };
    let queue = open(&net.host("operator"));
    let id = queue.push(&0).await.unwrap().id;

    let mut host = net.host("crashing worker");
    start(&host);
    for attempt in 1..=max_attempts {
        assert_eq!(attempts.get().await.unwrap(), attempt);
        host = host.restart();
        start(&host);
    }

    let status = queue.wait(&id).await.unwrap();
    assert_eq!((status.state, status.attempts), (JobState::Dead, max_attempts));
    assert_eq!(queue.dead(0, 1).await.unwrap()[0].attempts, max_attempts);

    assert!(queue.retry(&id).await.unwrap());
    assert_eq!(attempts.get().await.unwrap(), 1, "a retry should start over");
}
