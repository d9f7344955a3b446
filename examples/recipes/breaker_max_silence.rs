// Lets the breaker notice a service that hangs, although its callers disconnect before the
// attempt's timeout.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::error::FlattenErr;
use mtaio::policy::{Policy, UnlessPermanent};
use mtaio_tokio::Tokio;

fn supplier(rt: &Tokio) -> Result<Policy<anyhow::Error>, ConfigError> {
    // Don't set `max_silence` if you drop calls routinely, such as a long poll in a `select!`. The
    // service would look as if it hung.
    Policy::standard(rt, UnlessPermanent).max_silence(Duration::from_secs(10))
}

/// A server drops this future when its client disconnects.
async fn price(supplier: &Policy<anyhow::Error>) -> anyhow::Result<u32> {
    supplier.run(|_attempt| fetch_price()).await.flatten_err()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let supplier = supplier(&Tokio::current()?)?;
    println!("{} EUR", price(&supplier).await?);
    Ok(())
}

/// Your request.
async fn fetch_price() -> anyhow::Result<u32> {
    Ok(42)
}
