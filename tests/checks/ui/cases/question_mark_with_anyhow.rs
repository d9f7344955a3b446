//! `anyhow::Error` is no `Error`, so neither is a wrapper around it.

use mtaio::pipeline::BoxOpened;
use mtaio::policy::Policy;

async fn price(policy: &Policy<anyhow::Error>) -> anyhow::Result<u32> {
    Ok(policy.run(async |_| Ok(4)).await?)
}

async fn total(checkout: &BoxOpened<u32, u32, anyhow::Error>) -> anyhow::Result<u32> {
    Ok(checkout.process(4).await?)
}

fn main() {}
