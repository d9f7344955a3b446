// Paces the calls of all instances to a partner. It needs `mtaio-redis`, and the `net` feature of
// `mtaio-tokio`.

use std::time::Duration;

use mtaio::limit::Rate;
use mtaio::policy::Policy;
use mtaio::{ConfigError, Runtime};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{Fallback, SharedRateLimiter};

/// 100 calls per second with bursts of 10, across all instances.
fn partner(rt: &impl Runtime, node: &RedisNode) -> Result<SharedRateLimiter, ConfigError> {
    SharedRateLimiter::builder(node, "partner", Rate::per_second(100)?, 10)
        .fallback(Fallback::Local(Rate::per_second(25)?)) // One of 4 instances.
        .build(rt)?
        .max_wait(Duration::from_secs(1))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = mtaio_tokio::Tokio::current()?;
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let partner = partner(&rt, &node)?;
    partner.acquire().await?; // Before each call.

    // A limiter is also a stage of a policy.
    let policy = Policy::builder(&rt).rate_limit(&partner).build()?;
    policy.run(async |_attempt| Ok::<_, std::io::Error>("the response")).await?;
    Ok(())
}
