// Starts a second search if the first takes more than 50 ms. The server may execute both calls, so
// hedge only idempotent calls.
//
// If one call fails, even with a permanent error, the hedge waits for its other calls. Return "not
// found" as `Ok(None)` to avoid that wait.

use std::{io, time::Duration};

use mtaio::ConfigError;
use mtaio::policy::{Hedge, Policy};
use mtaio_tokio::Tokio;

// Build it once, since its calls share the budget for extra calls. While the budget is empty, a
// call that hangs gets no second call, so keep the timeout.
fn policy(rt: &Tokio) -> Result<Policy<io::Error>, ConfigError> {
    Policy::builder(rt)
        .hedge(Hedge::after(Duration::from_millis(50))?) // Goes inside a retry, if there is one.
        .timeout(Duration::from_secs(1)) // For each of the calls.
        .build()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let policy = policy(&Tokio::current()?)?;
    println!("{} hits", policy.run(|_attempt| search("tea")).await?);
    Ok(())
}

/// Your request, which is usually quick, but sometimes slow.
async fn search(_query: &str) -> io::Result<u32> {
    Ok(42)
}
