//! The conditions of the guarantees in "Jobs", "Job features", "Durable steps" and "Job admin".

use std::future::pending;
use std::sync::{Arc, Mutex};

use anyhow::{Result, anyhow};
use futures::future::{BoxFuture, FutureExt};
use mtaio::{GiveUp, RuntimeExt, Task};
use mtaio_jobs::{
    FileStore, Job, JobExt, JobQueue, JobState, MemoryDisk, MemoryStore, Priority, RunReport,
};
use mtaio_sim::Sim;

use crate::support::{MINUTE, SECOND};

type Attempt = BoxFuture<'static, Result<()>>;
type Handler = Arc<dyn Fn(Job<String>) -> Attempt + Send + Sync>;

/// Runs one worker until the task is dropped.
fn start(
    rt: &Sim,
    queue: &JobQueue<String>,
    handler: impl Fn(Job<String>) -> Attempt + Send + Sync + 'static,
) -> Task<RunReport> {
    let queue = queue.clone();
    let handler: Handler = Arc::new(handler);
    rt.spawn(async move { queue.run(1, move |job: Job<String>| handler(job)).await })
}

fn give_up(job: Job<String>) -> Attempt {
    async move { Err(GiveUp::new(anyhow!(job.into_inner())).into()) }.boxed()
}

async fn ignore(_job: Job<String>) -> Result<()> {
    Ok(())
}

#[test]
fn a_job_runs_again_after_a_crash_if_it_has_an_attempt_left() -> Result<()> {
    for (max_attempts, state) in [(1, JobState::Dead), (2, JobState::Succeeded)] {
        Sim::run(0, async |rt| {
            let disk = MemoryDisk::new();
            let builder = JobQueue::builder("mails").max_attempts(max_attempts);
            let mails = builder.clone().build(&rt, FileStore::open_on(&disk)?)?;
            mails.push(&String::new()).id("mail").await?;

            let worker = start(&rt, &mails, |_| pending().boxed());
            rt.sleep(SECOND).await;
            disk.crash(&rt);
            drop((worker, mails));
            rt.sleep(SECOND).await;

            let mails = builder.build(&rt, FileStore::open_on(&disk)?)?;
            let _worker = start(&rt, &mails, |job| ignore(job).boxed());
            rt.sleep(MINUTE).await;
            assert_eq!(mails.status("mail").await?.state, state);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn with_a_limit_per_group_other_groups_push_beyond_max_dead() -> Result<()> {
    Sim::run(0, async |rt| {
        let builder = JobQueue::builder("mails").max_dead(1).max_dead_per_group(1);
        let mails = builder.build(&rt, MemoryStore::new())?;
        let _worker = start(&rt, &mails, give_up);
        mails.push(&String::new()).group("acme").await?;
        rt.sleep(SECOND).await;

        assert!(mails.push(&String::new()).group("acme").await.unwrap_err().is_full());
        assert!(mails.push(&String::new()).group("globex").await?.is_new);
        Ok(())
    })
}

#[test]
fn a_second_tenant_gets_the_next_worker_unless_the_backlog_has_a_higher_priority() -> Result<()> {
    for (priority, state) in
        [(Priority::Normal, JobState::Succeeded), (Priority::High, JobState::Waiting)]
    {
        Sim::run(0, async |rt| {
            let mails = JobQueue::builder("mails").build(&rt, MemoryStore::new())?;
            for _ in 0..20 {
                mails.push(&String::new()).group("acme").priority(priority).await?;
            }
            let clock = rt.clone();
            let send = move |_| clock.sleep(10 * SECOND).map(Ok).boxed();
            let _workers = [start(&rt, &mails, send.clone()), start(&rt, &mails, send)];
            rt.sleep(SECOND).await;

            mails.push(&String::new()).id("second").group("globex").await?;
            rt.sleep(20 * SECOND).await;
            assert_eq!(mails.status("second").await?.state, state);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn a_step_can_begin_for_about_a_second_after_a_cancellation() -> Result<()> {
    for (gap, is_shipped) in [(SECOND / 2, true), (2 * SECOND, false)] {
        Sim::run(0, async |rt| {
            let builder = JobQueue::builder("orders").on_cancel(ignore);
            let orders = builder.build(&rt, MemoryStore::new())?;
            orders.push(&String::new()).id("order").await?;

            let shipped = Arc::new(Mutex::new(false));
            let warehouse = Arc::clone(&shipped);
            let clock = rt.clone();
            let _worker = start(&rt, &orders, move |order| {
                let warehouse = Arc::clone(&warehouse);
                let clock = clock.clone();
                Box::pin(async move {
                    order.step("charge", async |_| anyhow::Ok(())).await?;
                    clock.sleep(gap).await;
                    let ship = async move |_| {
                        *warehouse.lock().unwrap() = true;
                        anyhow::Ok(())
                    };
                    Ok(order.step("ship", ship).await?)
                })
            });
            rt.sleep(SECOND / 10).await;

            assert!(orders.cancel("order").await?);
            rt.sleep(MINUTE).await;
            assert_eq!(*shipped.lock().unwrap(), is_shipped);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn remove_ends_a_hanging_step_that_a_cancellation_waits_for() -> Result<()> {
    Sim::run(0, async |rt| {
        let orders =
            JobQueue::builder("orders").on_cancel(ignore).build(&rt, MemoryStore::new())?;
        orders.push(&String::new()).id("first").key("ada").await?;
        orders.push(&String::new()).id("second").key("ada").await?;
        let _worker = start(&rt, &orders, |order| {
            Box::pin(async move { Ok(order.step("charge", |_| pending::<Result<()>>()).await?) })
        });
        rt.sleep(SECOND).await;

        orders.cancel("first").await?;
        rt.sleep(MINUTE).await;
        assert_eq!(orders.status("second").await?.state, JobState::Waiting);

        orders.remove("first").await?;
        rt.sleep(5 * SECOND).await;
        assert_eq!(orders.status("second").await?.state, JobState::Running);
        Ok(())
    })
}

#[test]
fn a_status_code_gets_its_own_pattern_only_if_the_message_marks_it() -> Result<()> {
    Sim::run(0, async |rt| {
        let mails = JobQueue::builder("mails").build(&rt, MemoryStore::new())?;
        for error in ["status 503", "HTTP 401", "403 Forbidden", "got 429", "got 500", "status 302"]
        {
            mails.push(&error.to_owned()).await?;
        }
        let _worker = start(&rt, &mails, give_up);
        rt.sleep(SECOND).await;

        let errors = mails.select(JobState::Dead).errors().await?.errors;
        let mut patterns: Vec<_> = errors.into_iter().map(|error| error.pattern).collect();
        patterns.sort();
        assert_eq!(patterns, ["403 Forbidden", "HTTP 401", "got *", "status *", "status 503"]);
        Ok(())
    })
}
