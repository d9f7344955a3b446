//! `drain` tells a job that pushes itself from a large amount of work.

use std::assert_matches;
use std::time::Duration;

use anyhow::Result;
use mtaio_jobs::testing::DrainError;
use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore, RunSummary};
use mtaio_sim::Sim;

#[derive(serde::Serialize, serde::Deserialize)]
enum Work {
    Endless,
    FanOut(u32),
    /// A chain with this many jobs, which waits before every tenth if it is delayed.
    Chain {
        length: u32,
        is_delayed: bool,
    },
}

impl JobKind for Work {
    const NAME: &str = "work";
}

#[derive(Clone)]
struct App(Jobs<Self>);

async fn handle(job: Job<Work>, App(jobs): App) -> Result<()> {
    let (child, count) = match *job {
        Work::Endless => (Work::Endless, 1),
        Work::FanOut(count) => (Work::FanOut(0), count),
        Work::Chain { length: 1, .. } => return Ok(()),
        Work::Chain { length, is_delayed } => {
            let delay = Duration::from_secs(if is_delayed && length % 10 == 0 { 3_600 } else { 0 });
            jobs.push(&Work::Chain { length: length - 1, is_delayed }).delay(delay).await?;
            return Ok(());
        }
    };
    for _ in 0..count {
        jobs.push(&child).await?;
    }
    Ok(())
}

fn drain(first: &Work) -> Result<RunSummary> {
    mtaio_tokio::block_on(async |rt| {
        let jobs = Jobs::builder(&rt, MemoryStore::new()).register(handle).build()?;
        jobs.push(first).await?;
        Ok(jobs.drain(App(jobs.clone())).await?)
    })?
}

#[test]
#[ignore = "needs up to a minute"]
fn a_job_that_keeps_pushing_itself_is_an_error() {
    let error = drain(&Work::Endless).unwrap_err();
    assert_matches!(
        error.downcast_ref(),
        Some(DrainError::Runaway { kind: "work", .. }),
        "{error}"
    );
}

#[test]
#[ignore = "needs several seconds"]
fn a_long_chain_is_drained() {
    let chain = Work::Chain { length: 12_000, is_delayed: false };
    assert_eq!(drain(&chain).unwrap().succeeded, 12_000);
}

#[test]
fn the_limit_is_exact_and_covers_skipped_delays() {
    for is_delayed in [false, true] {
        Sim::run(0, async |rt| {
            let jobs = Jobs::builder(&rt, MemoryStore::new()).register(handle).build()?;
            let drain = || jobs.drain(App(jobs.clone())).skip_delays().max_total_attempts(30);

            jobs.push(&Work::Chain { length: 30, is_delayed }).await?;
            assert_eq!(drain().await?.succeeded, 30);

            jobs.push(&Work::Chain { length: 31, is_delayed }).await?;
            assert_matches!(drain().await, Err(DrainError::Runaway { kind: "work", .. }));
            anyhow::Ok(())
        })
        .unwrap();
    }
}

#[test]
#[ignore = "needs several seconds"]
fn a_large_fan_out_is_drained() {
    assert_eq!(drain(&Work::FanOut(10_500)).unwrap().succeeded, 10_501);
}
