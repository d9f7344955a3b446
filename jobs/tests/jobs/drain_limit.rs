//! `drain` tells a job that pushes itself from a large amount of work.

use anyhow::Result;
use mtaio_jobs::testing::DrainError;
use mtaio_jobs::{Job, JobKind, Jobs, MemoryStore, RunSummary};

#[derive(serde::Serialize, serde::Deserialize)]
enum Work {
    Endless,
    FanOut(u32),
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
#[ignore = "needs several seconds"]
fn a_job_that_keeps_pushing_itself_is_an_error() {
    let error = drain(&Work::Endless).unwrap_err();
    assert!(
        matches!(error.downcast_ref(), Some(DrainError::Runaway { kind: "work", .. })),
        "{error}"
    );
}

#[test]
#[ignore = "needs several seconds"]
fn a_large_fan_out_is_drained() {
    assert_eq!(drain(&Work::FanOut(10_500)).unwrap().succeeded, 10_501);
}
