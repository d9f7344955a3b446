// A client for two regions. It keeps the endpoints and the policy, so that every call sees which
// region is ejected.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::policy::{Endpoints, Policy, Retry};
use mtaio_tokio::Tokio;

struct Client {
    regions: Endpoints<&'static str>,
    policy: Policy<anyhow::Error>,
}

impl Client {
    fn new(rt: &Tokio) -> anyhow::Result<Self> {
        let regions = Endpoints::in_order(["eu.example", "us.example"]).build(rt)?;
        // Allow at least one attempt per region. A `GiveUp` doesn't count against a region.
        let retry = Retry::builder().max_attempts(3).unless_permanent().build()?;
        // If your callers wait 2 s, this leaves half of that for the next region.
        let policy = Policy::builder(rt).retry(retry).timeout(Duration::from_secs(1)).build()?;
        Ok(Self { regions, policy })
    }

    async fn price(&self) -> anyhow::Result<u32> {
        self.regions
            .run(&self.policy, async |host, _attempt| get(&host, "/price").await)
            .await
            .flatten_err()
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let client = Client::new(&Tokio::current()?)?;
    println!("{} EUR", client.price().await?); // From the second region, without a backoff.
    Ok(())
}

/// Your request. Return a permanent error, such as a 404, as a `GiveUp`.
async fn get(host: &str, _path: &str) -> anyhow::Result<u32> {
    anyhow::ensure!(host != "eu.example", "connection refused");
    Ok(42)
}
