// Sends a daily report from at most one instance. It needs `mtaio-redis`, and the `net` feature of
// `mtaio-tokio`.

use std::time::Duration;

use mtaio::lease::Once;
use mtaio::time::timeout;
use mtaio_redis::RedisNode;
use mtaio_tokio::Tokio;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let reports = Once::builder(&node, "reports").ttl(Duration::from_hours(2 * 24)).build(&rt)?;

    let Some(claim) = reports.claim("2026-12-24").await? else {
        return Ok(()); // Another instance has it.
    };
    // A timeout returns here, and keeps the claim.
    let sent = timeout(&rt, Duration::from_mins(1), send_report()).await?;
    if let Err(error) = sent {
        claim.release().await?;
        return Err(error);
    }
    Ok(()) // The claim stays until its `ttl` expires.
}

async fn send_report() -> anyhow::Result<()> {
    Ok(()) // Your work, which fails only if nothing was sent.
}
