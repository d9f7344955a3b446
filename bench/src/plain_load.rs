//! A workload of jobs without ids, keys or groups.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::try_join_all;
use mtaio::CancellationToken;
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, RedisNode};
use mtaio_tokio::Tokio;
use tokio::net::TcpStream;
use tokio_util::compat::TokioAsyncReadCompatExt;

use crate::Outcome;

/// The number of callers that push, and then of workers.
pub const CONCURRENCY: u64 = 64;

pub fn payload(job: u64) -> String {
    format!("{job:0100}")
}

pub fn redis_jobs(rt: &Tokio, url: &str) -> Outcome<RedisJobs> {
    let connect = async |to: Address| {
        let stream = TcpStream::connect((to.host(), to.port())).await?;
        stream.set_nodelay(true)?;
        Ok(stream.compat())
    };
    Ok(RedisJobs::new(&RedisNode::builder(url.parse()?).build(rt, connect)?))
}

/// Pushes `count` jobs individually, then runs them.
pub async fn push_and_run(queue: &JobQueue<String>, count: u64) -> Outcome {
    try_join_all((0..CONCURRENCY).map(async |caller| {
        for job in (caller..count).step_by(CONCURRENCY as usize) {
            queue.push(&payload(job)).await?;
        }
        Outcome::Ok(())
    }))
    .await?;
    let (left, stop) = (AtomicU64::new(count), CancellationToken::new());
    let run = queue.run(CONCURRENCY as usize, async |_: Job<String>| {
        if left.fetch_sub(1, Ordering::Relaxed) == 1 {
            stop.cancel();
        }
        Outcome::Ok(())
    });
    let report = run.until(&stop).await;
    if report.succeeded == count { Ok(()) } else { Err(format!("{report:?}").into()) }
}
