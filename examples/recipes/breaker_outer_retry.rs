// Waits out an outage with the standard policy, or with a policy from a settings file, which have
// no `wait_for_breaker`. The outer retry also retries calls that a limiter rejects.
//
// A 404 is retried forever, unless you wrap it in `GiveUp`. Calls that never succeed accumulate, so
// use a job queue if you expect more than a few.

use std::time::Duration;

use mtaio::GiveUp;
use mtaio::error::{FlattenErr, is_timed_out};
use mtaio::policy::{Classify, Policy, Retry, UnlessPermanent, Verdict};
use mtaio_tokio::Tokio;

fn verdict(error: &anyhow::Error) -> Verdict {
    match error.downcast_ref::<mtaio::Error>() {
        // The policy's deadline would count as permanent.
        Some(error) if is_timed_out(error) && !GiveUp::is_in(error) => Verdict::Again,
        _ => UnlessPermanent.classify(error),
    }
}

async fn deliver(rt: &Tokio, policy: &Policy<anyhow::Error>, event: u64) -> anyhow::Result<()> {
    let retry = Retry::builder()
        .unlimited_attempts()
        .classify(verdict)
        .first_delay(Duration::from_secs(30))
        .max_delay(Duration::from_mins(10))
        // Keep this above the breaker's `open_for`, or the open breaker ends the retry.
        .max_retry_after(Duration::from_hours(1))
        .build()?;
    retry
        .run(rt, |_| async { policy.run(|_attempt| send_webhook(event)).await.flatten_err() })
        .await
        .flatten_err()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let policy = Policy::standard(&rt, UnlessPermanent);
    deliver(&rt, &policy, 7).await
}

/// Your request.
async fn send_webhook(_event: u64) -> anyhow::Result<()> {
    Ok(())
}
