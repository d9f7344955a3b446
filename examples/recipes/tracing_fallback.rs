// Logs why a fallback was used. A `Fallback` logs nothing by itself, because falling back may be
// routine. In an outage, this logs a line for each call. On a busy path, count the calls in a
// metric instead.
//
// It also needs the `tracing` crate.

use mtaio::policy::{BoxPolicy, Fallback, Policy, PolicyError, PolicySettings, UnlessPermanent};
use mtaio::{ConfigError, Runtime};

async fn flat_rate(error: PolicyError<anyhow::Error>) -> Result<u32, PolicyError<anyhow::Error>> {
    tracing::warn!(error = format!("{error:#}"), "charging the flat rate for shipping");
    Ok(5)
}

fn shipping(rt: &impl Runtime) -> Result<BoxPolicy<u32, anyhow::Error>, ConfigError> {
    let policy = Policy::builder(rt)
        .fallback(Fallback::with(flat_rate))
        .settings(&PolicySettings::default(), UnlessPermanent)?;
    Ok(policy.build()?.named("shipping")?.boxed())
}
