// Implements `Retryable` for your own error type, so that a policy knows which errors to retry, and
// which open the breaker.
//
// It also needs the `thiserror` crate.

use std::time::Duration;

use mtaio::Retryable;
use mtaio::policy::{OnlyRetryable, Policy};
use mtaio_tokio::Tokio;

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum ApiError {
    NotFound,
    Throttled(Duration),
    Unavailable,
}

// Inside `anyhow::Error` or `Box<dyn Error>`, this implementation is ignored. Wrap a permanent
// error in `GiveUp` before you convert it.
impl Retryable for ApiError {
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Throttled(_) | Self::Unavailable)
    }

    fn retry_after(&self) -> Option<Duration> {
        if let Self::Throttled(delay) = self { Some(*delay) } else { None }
    }

    // By default, this is the same as `is_retryable`. If you don't retry some outages, such as a
    // payment that timed out, return `true` for them. Otherwise, the breaker counts them as
    // successes.
    fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable) // Throttling is retried, but doesn't open the breaker.
    }
}

fn policy(rt: &Tokio) -> Policy<ApiError> {
    Policy::standard(rt, OnlyRetryable)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let policy = policy(&Tokio::current()?);
    println!("{} EUR", policy.run(|_attempt| fetch_price("tea")).await?);
    Ok(())
}

/// Your request.
async fn fetch_price(item: &str) -> Result<u32, ApiError> {
    if item == "tea" { Ok(4) } else { Err(ApiError::NotFound) }
}
