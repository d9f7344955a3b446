//! The README's policy with a call that returns an `io::Error`. The message names `give_up_if`.

use std::io;

use mtaio::Runtime;
use mtaio::error::FlattenErr;
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};

async fn fetch_price() -> io::Result<u32> {
    Ok(4)
}

async fn price(rt: &impl Runtime) -> anyhow::Result<u32> {
    let policy = Policy::builder(rt).settings(&PolicySettings::default(), UnlessPermanent)?.build()?;
    Ok(policy.run(async |_| fetch_price().await).await.flatten_err()?)
}

fn main() {}
