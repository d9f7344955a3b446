//! `flatten_err` is called on the future instead of its result.

use mtaio::error::FlattenErr;
use mtaio::policy::Policy;

async fn price(policy: &Policy<anyhow::Error>) -> anyhow::Result<u32> {
    policy.run(async |_| Ok(4)).flatten_err()
}

fn main() {}
