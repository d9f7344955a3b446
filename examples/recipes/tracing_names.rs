// Prints mtaio's log events, and names a policy and a cache, so that each event says which
// dependency it is about. `LogErrors` adds the messages of your errors.
//
// It also needs the `tracing-subscriber` crate.

use std::time::Duration;

use mtaio::TtlCache;
use mtaio::error::FlattenErr;
use mtaio::policy::{LogErrors, Policy, UnlessPermanent};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init(); // Prints `INFO` and above.
    let rt = mtaio_tokio::Tokio::current()?;
    let supplier = Policy::standard(&rt, LogErrors(UnlessPermanent)).named("supplier")?;
    let prices = TtlCache::<u32, u32>::builder(1_000)
        .name("prices")
        .stale_on_error(Duration::from_mins(10))
        .build(&rt)?;

    // A retry logs `policy="supplier"`, and a stale value logs `cache="prices"`.
    let load = || supplier.run(|_attempt| fetch_price());
    println!("the price is {}", prices.get_or_load(&7, load).await.flatten_err()?);
    Ok(())
}

async fn fetch_price() -> anyhow::Result<u32> {
    Ok(4) // Your HTTP call.
}
