// A breaker that opens after five failures in a row. It then stays open for 30 s, and a single
// probe decides whether it closes.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::policy::{CircuitBreaker, Policy};
use mtaio_tokio::Tokio;

fn policy(rt: &Tokio) -> Result<Policy<anyhow::Error>, ConfigError> {
    let breaker = CircuitBreaker::builder(rt)
        .window(5)
        .failure_rate(1.0)
        .open_for(Duration::from_secs(30))
        .probes(1)
        .build()?;
    Policy::builder(rt)
        .breaker(&breaker)
        .timeout(Duration::from_secs(10)) // Makes a call that hangs a failure.
        .build()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let policy = policy(&Tokio::current()?)?;
    for order in 1..=7 {
        if let Err(error) = policy.run(|_attempt| charge(order)).await {
            println!("order {order}: {error:#}"); // From the sixth on: the breaker is open.
        }
    }
    Ok(())
}

/// Your payment provider, which is down. Return a `GiveUp` for a declined card.
async fn charge(_order: u64) -> anyhow::Result<()> {
    anyhow::bail!("connection refused")
}
