//! Runs tasks on an executor, and retries them with exponential backoff and jitter. The error
//! decides whether to retry: an outage or a timeout may pass, but "not found" won't.
//!
//! ```text
//! cargo run --example error_recovery -- --runtime smol
//! ```

mod common;

use std::time::Duration;

use mtaio::executor::RunError;
use mtaio::policy::{Attempt, PolicyEvent, Retry};
use mtaio::{Retryable, Runtime, TaskExecutor};

#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error("the order service is unavailable")]
    Unavailable,
    #[error("order {0} was not found")]
    NotFound(u32),
    /// The executor's error, such as a timeout.
    #[error(transparent)]
    Task(#[from] RunError),
}

impl Retryable for OrderError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Unavailable => true,
            Self::NotFound(_) => false,
            Self::Task(error) => error.is_retryable(),
        }
    }
}

/// Stands in for an unreliable service.
async fn fetch_status(order: u32, attempt: u32) -> Result<&'static str, OrderError> {
    match (order, attempt) {
        (1, 3) => Ok("shipped"),
        (1 | 2, _) => Err(OrderError::Unavailable),
        _ => Err(OrderError::NotFound(order)),
    }
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let executor = TaskExecutor::new(&rt).limit(8)?;
    let retry = Retry::builder()
        .max_attempts(3)
        .first_delay(Duration::from_millis(50)) // A random delay of up to 50 ms, then up to 100 ms.
        .only_retryable()
        .listener(|event: &PolicyEvent| {
            if let PolicyEvent::Retry { attempt, .. } = event {
                println!("  attempt {} failed, retrying after a backoff", attempt.number());
            }
        })
        .build()?;

    for order in 1..=3 {
        println!("fetching order {order}");
        let fetch = async |attempt: Attempt| {
            let task = executor.run(fetch_status(order, attempt.number()));
            task.timeout(Duration::from_secs(30)).await?
        };
        match retry.run(&rt, fetch).await {
            Ok(status) => println!("  status: {status}"),
            Err(error) => println!("  giving up after attempt {}: {}", error.attempts, error.last),
        }
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
