//! Policies, retries, breakers, deadlines and errors.

mod deadline;
mod error_enum;
mod error_table;
mod failover;
mod first_retry;
mod health_check;
mod hedging;
mod keeping_state;
mod optional_parts;
mod other_errors;
mod overloaded_endpoints;
mod own_loop;
mod own_settings;
mod policy;
mod reconnect;
mod reqwest_errors;
mod retryable;
mod wait_for_breaker;

use std::time::Duration;

use mtaio_tokio::Tokio;
use tokio::time::Instant;

use crate::support::finish;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn rt() -> Tokio {
    Tokio::current().unwrap()
}

/// Returns the output of `future`, and the virtual time that it took.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let start = Instant::now();
    (finish(future).await, start.elapsed())
}
