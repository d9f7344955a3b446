//! Pushing and running a given number of jobs.

use std::sync::atomic::{AtomicU64, Ordering};

use mtaio::CancellationToken;
use mtaio_bench::plain_load::payload;
use mtaio_jobs::Job;

use crate::Outcome;
use crate::store::Queue;

/// The workers of one instance, and so the most jobs that it takes per call.
pub(crate) const WORKERS: usize = 32;

/// The cost of one job.
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: f64,
    /// The server's part of `cpu_seconds`.
    pub(crate) server_cpu_seconds: f64,
}

pub(crate) fn per_second(costs: &[Cost]) -> Vec<f64> {
    costs.iter().map(|cost| 1.0 / cost.seconds).collect()
}

pub(crate) fn cpu_micros(costs: &[Cost]) -> Vec<f64> {
    costs.iter().map(|cost| cost.cpu_seconds * 1e6).collect()
}

pub(crate) fn server_cpu_micros(costs: &[Cost]) -> Vec<f64> {
    costs.iter().map(|cost| cost.server_cpu_seconds * 1e6).collect()
}

#[derive(Clone, Copy)]
pub(crate) enum Shape<'a> {
    Plain,
    /// The jobs go to these groups in turn.
    Groups(&'a [String]),
}

/// Pushes `count` jobs with `push_all`.
pub(crate) async fn fill(queue: &Queue, count: u64, shape: Shape<'_>) -> Outcome {
    let payload = payload(0);
    let pushes = (0..count as usize).map(|job| match shape {
        Shape::Plain => queue.push(&payload),
        Shape::Groups(groups) => queue.push(&payload).group(&*groups[job % groups.len()]),
    });
    queue.push_all(pushes).await?;
    Ok(())
}

/// Pushes and runs `count` jobs, which leaves the queue's backlog about as large as it was. Returns
/// how many ran, once their outcomes are stored.
pub(crate) async fn cycle(queue: &Queue, count: u64, shape: Shape<'_>) -> Outcome<u64> {
    fill(queue, count, shape).await?;
    let countdown = Countdown::new(count);
    let run = queue.run(WORKERS, async |_: Job<String>| {
        countdown.tick();
        Outcome::Ok(())
    });
    Ok(run.until(&countdown.done).await.into_result()?.succeeded)
}

/// Cancels a token after a number of jobs.
#[derive(Debug)]
pub(crate) struct Countdown {
    left: AtomicU64,
    pub(crate) done: CancellationToken,
}

impl Countdown {
    pub(crate) fn new(jobs: u64) -> Self {
        Self { left: AtomicU64::new(jobs), done: CancellationToken::new() }
    }

    pub(crate) fn tick(&self) {
        if self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.done.cancel();
        }
    }
}
