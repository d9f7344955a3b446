//! anyhow's `context` needs an `Error`, which a wrapper around `anyhow::Error` isn't.

use anyhow::Context;
use mtaio::policy::Policy;

async fn price(policy: &Policy<anyhow::Error>) -> anyhow::Result<u32> {
    policy.run(async |_| Ok(4)).await.context("no price")
}

fn main() {}
