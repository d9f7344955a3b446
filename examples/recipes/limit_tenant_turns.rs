// Lets tenants take turns. In a FIFO queue, a small tenant waits behind a large tenant's whole
// backlog. So each tenant queues one call at a time. Each also has a limited share, so that its
// slow calls can't hold every permit.
//
// A call fails if it waits 500 ms for its tenant's share, even while other permits are free. For
// callers without a timeout, remove `max_wait`.
//
// Two tenants with slow calls can together hold every permit. If you expect more than one such
// tenant, lower the share.

use std::time::Duration;

use mtaio::limit::{ConcurrencyLimiter, LimiterExt};
use mtaio::{ConfigError, Runtime, keyed::PerKey};

struct Database {
    permits: ConcurrencyLimiter,
    shares: PerKey<String, ConcurrencyLimiter>,
    turns: PerKey<String, ConcurrencyLimiter>,
}

fn limiter(rt: &impl Runtime, limit: u32) -> Result<ConcurrencyLimiter, ConfigError> {
    // A call waits in up to three queues.
    ConcurrencyLimiter::new(rt, limit)?.max_wait(Duration::from_millis(500))
}

impl Database {
    fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
        Ok(Self {
            permits: limiter(rt, 20)?,
            shares: PerKey::builder(rt).build(|rt, _tenant| limiter(rt, 10))?,
            turns: PerKey::builder(rt).build(|rt, _tenant| limiter(rt, 1))?,
        })
    }

    async fn query(&self, tenant: &str) -> anyhow::Result<()> {
        let _share = self.shares.get(tenant)?.acquire_owned().await?;
        // Holds the tenant's turn only while it waits.
        let _permit = self.turns.get(tenant)?.run(self.permits.acquire()).await??;
        execute(tenant).await
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    Database::new(&mtaio_tokio::Tokio::current()?)?.query("ada").await
}

/// Your query, with a timeout.
async fn execute(_tenant: &str) -> anyhow::Result<()> {
    Ok(())
}
