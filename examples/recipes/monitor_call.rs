// Counts and times a service's replies, and watches the policy that calls its supplier.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::monitor::{Counter, Histogram, Labelled, Proc, Registry};
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};
use mtaio::{Instant, Runtime};
use mtaio_tokio::Tokio;

struct Shop {
    rt: Tokio,
    supplier: Policy<anyhow::Error>,
    replies: Labelled<Counter, 1>,
    latency: Histogram,
}

impl Shop {
    fn new(rt: &Tokio, registry: &Registry) -> anyhow::Result<Self> {
        let supplier = Policy::standard(rt, UnlessPermanent);
        let timeout = Some(Duration::from_secs(1)); // Less than your clients wait.
        supplier.apply(&PolicySettings { timeout, ..Default::default() })?;
        registry.watch_policy("supplier", &supplier)?;

        let replies = registry.counters("http_replies_total", "HTTP replies.", ["status"])?;
        let latency = registry.histogram("http_reply_seconds", "Latency of a reply.")?;
        Ok(Self { rt: rt.clone(), supplier, replies, latency })
    }

    async fn price(&self) -> anyhow::Result<u32> {
        let mut reply = Reply { shop: self, start: self.rt.now(), status: "dropped" };
        let price = self.supplier.run(|_attempt| fetch_price()).await;
        reply.status = if price.is_ok() { "200" } else { "502" };
        price.flatten_err()
    }
}

/// Records on drop, so that a request counts even if its caller is cancelled.
struct Reply<'a> {
    shop: &'a Shop,
    start: Instant,
    status: &'static str,
}

impl Drop for Reply<'_> {
    fn drop(&mut self) {
        self.shop.replies.with([self.status]).inc();
        self.shop.latency.record_duration(self.shop.rt.now() - self.start);
    }
}

async fn fetch_price() -> anyhow::Result<u32> {
    Ok(4) // Your supplier.
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let registry = Registry::new(); // There is no global registry. Clones share state.
    registry.register(Proc::new())?; // The standard `process_*` metrics, on Linux.
    let shop = Shop::new(&Tokio::current()?, &registry)?;
    shop.price().await?;

    let text = registry.render(); // The reply to `GET /metrics`.
    assert!(text.contains("http_replies_total{status=\"200\"} 1\n"));
    assert!(text.contains("mtaio_policy_attempts_total{name=\"supplier\"} 1\n"));
    Ok(())
}
