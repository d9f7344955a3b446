// Keeps one failing tenant from blocking the others. Once a tenant's call is stuck and its next
// batch is full too, the stage takes no items for anyone. So each tenant has its own policy, which
// stops retrying when the tenant's breaker opens.
//
// A call that fails or times out gets up to three attempts, which occupy one of the 16 concurrent
// calls for up to 19 s. After three failed attempts in a row, the tenant's batches are skipped for
// a minute. A batch whose call returns a `GiveUp` or a `RetryAfter` is skipped, and doesn't count
// against the breaker. If most lines were skipped, `ship` ends with an error that counts them.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::{Stream, stream};
use mtaio::error::{FlattenErr, find_cause};
use mtaio::keyed::PerKey;
use mtaio::pipeline::{Batch, pipeline};
use mtaio::policy::{CircuitBreaker, Policy, Retry};
use mtaio::{GiveUp, RetryAfter, Runtime};
use mtaio_tokio::Tokio;

#[derive(Clone)]
struct Line {
    tenant: u64,
    text: String,
}

async fn ship(rt: &impl Runtime, lines: impl Stream<Item = Line> + Send) -> anyhow::Result<u64> {
    let policies: PerKey<u64, Policy<anyhow::Error>> = PerKey::builder(rt).build(|rt, _| {
        let breaker = CircuitBreaker::builder(rt)
            .window(3)
            .failure_rate(1.0)
            .open_for(Duration::from_mins(1))
            .probes(1);
        Policy::builder(rt)
            .retry(Retry::constant(Duration::from_secs(2)).give_up_if(is_rejection).build()?)
            .breaker(&breaker.build()?)
            .timeout(Duration::from_secs(5))
            .build()
    })?;
    let write = async move |lines: Vec<Line>| {
        policies.get(&lines[0].tenant)?.run(|_attempt| post(&lines)).await.flatten_err()
    };

    let shipper = pipeline::<anyhow::Error>()
        .batch(Batch::size(500).within(Duration::from_millis(500)).concurrency(16), write)
        .by_key(100, |line| line.tenant)
        // One tenant's outage must not end the run for all, so this skips every error.
        // A skipped batch is lost, even after a brief throttle.
        .skip(|_| true) // Or keep the batch with `try_dead_letter`.
        .build()?;
    let report = shipper.run(rt, lines).finish_after_failure().await;
    Ok(report.into_result().flatten_err()?.skipped) // The number of lost lines.
}

/// The sink is up, but it has rejected the batch or is throttling the tenant.
fn is_rejection(error: &anyhow::Error) -> bool {
    GiveUp::is_in(error.as_ref()) || find_cause::<RetryAfter>(error.as_ref()).is_some()
}

async fn post(lines: &[Line]) -> anyhow::Result<()> {
    // Your bulk request. Return a `GiveUp` for a 400, and a `RetryAfter` for a 429.
    // With a plain error for a 400, one malformed line would open the tenant's breaker.
    anyhow::ensure!(lines.iter().all(|line| !line.text.is_empty()), GiveUp::new("a line is empty"));
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let lines = [(1, "started"), (2, "")].map(|(tenant, text)| Line { tenant, text: text.into() });
    assert_eq!(ship(&Tokio::current()?, stream::iter(lines)).await?, 1);
    Ok(())
}
