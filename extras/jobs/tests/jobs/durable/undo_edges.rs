//! `on_cancel` beside other features, and at awkward moments.

use std::time::Duration;

use anyhow::{Result, bail};
use mtaio_jobs::{Job, JobError, JobExt, JobKind, JobState, Jobs, JobsBuilder, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use serde::{Deserialize, Serialize};

use crate::support::simulated::secs;
use crate::support::stores::Notes;

#[derive(Serialize, Deserialize)]
struct Order;

impl JobKind for Order {
    const NAME: &str = "order";
}

fn builder(rt: &impl Runtime) -> JobsBuilder<Notes> {
    Jobs::builder(rt, MemoryStore::new()).on_cancel(async |_: Job<Order>, notes: Notes| {
        notes.add("refund");
        anyhow::Ok(())
    })
}

async fn fulfill(order: Job<Order>, notes: Notes) -> Result<()> {
    if order.cursor::<u32>()?.is_none() {
        order.checkpoint(&1).await?;
        bail!(order.snooze(secs(60)));
    }
    notes.add("ship");
    Ok(())
}

#[test]
fn a_run_on_the_queue_of_a_kind_leaves_the_undo_to_the_workers() -> Result<()> {
    Sim::run(0, async |rt| {
        let jobs = builder(&rt).register(fulfill).build()?;
        let orders = jobs.queue::<Order>()?;
        let notes = Notes::default();
        jobs.push(&Order).id("a").await?;
        jobs.drain(notes.clone()).await?;
        orders.cancel("a").await?;

        orders.run(1, |order| fulfill(order, notes.clone())).until_idle().await.into_result()?;
        let error = orders.status("a").await?.last_error;
        orders.run_now("a").await?;
        jobs.drain(notes.clone()).await?;
        assert_eq!(notes.all(), ["refund"]);
        assert!(error.unwrap().contains("`Jobs::workers`"));
        Ok(())
    })
}

#[test]
fn the_grace_period_follows_a_slow_last_step() -> Result<()> {
    for (cleanup, expected) in [(4, JobState::Succeeded), (6, JobState::Cancelled)] {
        Sim::run(0, async |rt| {
            let sim = rt.clone();
            let ship = async move |order: Job<Order>, _: Notes| {
                let call = async |_| {
                    sim.sleep(secs(10)).await;
                    anyhow::Ok(())
                };
                order.step("ship", call).await?;
                sim.sleep(secs(cleanup)).await;
                anyhow::Ok(())
            };
            let jobs = builder(&rt).register(ship).build()?;
            let orders = jobs.queue::<Order>()?;
            jobs.push(&Order).id("a").await?;
            let _workers = rt.spawn(jobs.workers(1, Notes::default()).into_future());

            rt.sleep(secs(1)).await;
            orders.cancel("a").await?;
            rt.sleep(secs(30)).await;
            assert_eq!(orders.status("a").await?.state, expected);
            anyhow::Ok(())
        })?;
    }
    Ok(())
}

/// `is_cancelled` is also `true` after a lost lease, so a busy loop that checks it does this.
#[tokio::test]
async fn an_attempt_that_has_lost_its_lease_does_not_cancel_its_job() -> Result<()> {
    const LEASE: Duration = Duration::from_secs(1);
    let stall = async |_: Job<Order>, notes: Notes| {
        notes.add("attempt");
        if notes.len() == 1 {
            #[expect(clippy::disallowed_methods, reason = "it blocks its thread on purpose")]
            std::thread::sleep(LEASE);
            bail!(JobError::Cancelled);
        }
        Ok(())
    };
    let rt = mtaio_tokio::Tokio::current()?;
    let jobs = builder(&rt).defaults(|queue| queue.lease(LEASE)).register(stall).build()?;
    jobs.push(&Order).id("a").await?;
    jobs.workers(1, Notes::default()).until_empty().await.into_result()?;
    assert_eq!(jobs.queue::<Order>()?.status("a").await?.state, JobState::Succeeded);
    Ok(())
}
