//! A boxed error is no `Error`, so neither is the policy's error around it.

use mtaio::policy::Policy;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn price(policy: &Policy<BoxError>) -> Result<u32, BoxError> {
    Ok(policy.run(async |_| Ok::<u32, BoxError>(4)).await?)
}

fn main() {}
