//! The pitfalls of priorities, according to "Job features".

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use mtaio::limit::Rate;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_jobs::{Job, JobQueue, MemoryStore, Priority};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::support::{MINUTE, SECOND};

/// Runs jobs of 10 ms for some time, and returns their values in the order in which they started.
async fn run(rt: &Sim, queue: &JobQueue<String>, workers: usize, time: Duration) -> Vec<String> {
    let started = Arc::new(Mutex::new(Vec::new()));
    let handler = |job: Job<String>| -> BoxFuture<'static, Result<()>> {
        started.lock().unwrap().push(job.into_inner());
        let work = rt.sleep(ms(10));
        Box::pin(async {
            work.await;
            Ok(())
        })
    };

    let stop = CancellationToken::new();
    stop.cancel_on(rt, rt.sleep(time));
    queue.run(workers, handler).until(&stop).await.into_result().unwrap();
    std::mem::take(&mut started.lock().unwrap())
}

async fn push_many(queue: &JobQueue<String>, jobs: usize, priority: Priority) -> Result<()> {
    for _ in 0..jobs {
        queue.push(&format!("{priority:?}")).priority(priority).await?;
    }
    Ok(())
}

#[test]
fn an_urgent_job_waits_for_the_backlog_in_front_of_an_earlier_job_with_its_key() -> Result<()> {
    for (removes_earlier_job, position) in [(false, 21), (true, 0)] {
        Sim::run(0, async |rt| {
            let queue = JobQueue::builder("mails").build(&rt, MemoryStore::new())?;
            push_many(&queue, 20, Priority::Low).await?;
            queue.push(&String::new()).id("digest").key("ada").priority(Priority::Low).await?;

            if removes_earlier_job {
                queue.remove("digest").await?;
            }
            queue.push(&"urgent".to_owned()).key("ada").priority(Priority::High).await?;

            let started = run(&rt, &queue, 1, SECOND).await;
            assert_eq!(started.iter().position(|job| job == "urgent"), Some(position));
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn short_overdue_jobs_get_half_of_a_groups_rate() -> Result<()> {
    for (max_priority_wait, low_jobs) in [(MINUTE, 45..=55), (10 * MINUTE, 0..=0)] {
        Sim::run(0, async |rt| {
            let queue = JobQueue::builder("mails")
                .rate_per_group(Rate::per_second(5)?)
                .max_priority_wait(max_priority_wait)
                .build(&rt, MemoryStore::new())?;
            push_many(&queue, 100, Priority::Low).await?;
            rt.sleep(2 * MINUTE).await;
            push_many(&queue, 110, Priority::High).await?;

            let started = run(&rt, &queue, 16, 20 * SECOND).await;
            let low = started.iter().filter(|job| *job == "Low").count();
            assert!(low_jobs.contains(&low), "{low} of {} jobs", started.len());
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn a_duplicate_keeps_the_priority_and_a_replacement_sets_it() -> Result<()> {
    Sim::run(0, async |rt| {
        let queue = JobQueue::builder("mails").build(&rt, MemoryStore::new())?;
        let mail = String::new();
        queue.push(&mail).id("mail").await?;

        queue.push(&mail).id("mail").priority(Priority::High).await?;
        assert_eq!(queue.status("mail").await?.priority, Priority::Normal);

        for priority in [Priority::High, Priority::Low] {
            queue.push(&mail).id("mail").priority(priority).replace().await?;
            assert_eq!(queue.status("mail").await?.priority, priority);
        }
        Ok(())
    })
}
