// Sends a webhook, and waits while the breaker is open. User requests shouldn't wait, so give them
// a separate policy with the same breaker.
//
// A 404 is retried forever, unless you wrap it in `GiveUp`. Calls that never succeed accumulate, so
// use a job queue if you expect more than a few.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::error::FlattenErr;
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio_tokio::Tokio;

fn patient(rt: &Tokio, breaker: &CircuitBreaker) -> Result<Policy<anyhow::Error>, ConfigError> {
    let retry = Retry::builder()
        .unlimited_attempts()
        .unless_permanent()
        // With short delays, a few calls that always fail would keep the breaker open.
        .first_delay(Duration::from_secs(30))
        .max_delay(Duration::from_mins(10))
        .max_retry_after(Duration::from_hours(1)) // A longer `RetryAfter` fails the call.
        // Without a deadline, the call waits for as long as the outage lasts. Under a deadline, it
        // fails immediately if the breaker won't admit it in time.
        .wait_for_breaker()
        .build()?;
    Policy::builder(rt).retry(retry).breaker(breaker).timeout(Duration::from_secs(10)).build()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let breaker = CircuitBreaker::builder(&rt).build()?;
    let policy = patient(&rt, &breaker)?;
    policy.run(|_attempt| send_webhook(7)).await.flatten_err()
}

/// Your request.
async fn send_webhook(_event: u64) -> anyhow::Result<()> {
    Ok(())
}
