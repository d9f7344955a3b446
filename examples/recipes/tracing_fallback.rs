// Logs why a fallback was used. A `Fallback` logs nothing by itself, because falling back may be
// routine. In an outage, this logs a line for each call. On a busy path, count the calls in a
// metric instead.
//
// It also needs the `tracing` crate.

use mtaio::policy::{Fallback, Policy, PolicyError, UnlessPermanent};
use mtaio::{ConfigError, Runtime};

async fn flat_rate(error: PolicyError<anyhow::Error>) -> Result<u32, PolicyError<anyhow::Error>> {
    tracing::warn!(error = format!("{error:#}"), "charging the flat rate for shipping");
    Ok(5)
}

fn carrier(rt: &impl Runtime) -> Result<Policy<anyhow::Error>, ConfigError> {
    Policy::standard(rt, UnlessPermanent).named("shipping")
}

/// Call it with `shipping(carrier.run(|_attempt| fetch_rate()))`.
async fn shipping(
    call: impl Future<Output = Result<u32, PolicyError<anyhow::Error>>>,
) -> Result<u32, PolicyError<anyhow::Error>> {
    Fallback::with(flat_rate).run(call).await
}
