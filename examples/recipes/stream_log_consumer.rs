// Consumes a log, and commits its offsets. An offset is safe to commit once its event and all
// earlier events are done. `by_key_in_order` applies the events of different accounts concurrently,
// and returns the results in the log's order.
//
// Up to 16 attempts run concurrently. An event that is waiting to be retried doesn't count toward
// that limit. A stuck account blocks the other accounts only once the consumer has read 1,000
// events ahead.
//
// It also needs the `futures` crate.

use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use mtaio::error::FlattenErr;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::observable::Observable;
use mtaio::policy::{Policy, Retry};
use mtaio::{RuntimeExt, StreamExt};
use mtaio_tokio::Tokio;

#[derive(Clone, Copy)]
struct Event {
    offset: u64,
    account: u64,
}

async fn consume(rt: Tokio, log: impl Stream<Item = Event> + Send + 'static) -> anyhow::Result<()> {
    // Up to 1,000 events retry in an outage, so back off.
    let second = Duration::from_secs(1);
    let retry = || Retry::builder().unlimited_attempts().first_delay(second).max_delay(30 * second);
    let limiter = ConcurrencyLimiter::new(&rt, 16)?;
    let limit = Duration::from_secs(30); // A call that hangs would stop all later commits.
    let applies = Policy::builder(&rt)
        .retry(retry().any_error().build()?)
        .concurrency_limit(&limiter)
        .timeout(limit)
        .build()?;
    let commits =
        Policy::builder(&rt).retry(retry().unless_permanent().build()?).timeout(limit).build()?;

    // This keeps only the newest offset, so run one consumer per partition.
    let done = Observable::new(0);
    let mut to_commit = done.watch();
    let offsets = log.map_async(1_000, applies.wrap(apply))?.by_key_in_order(|event| event.account);
    let consumer = rt.spawn(offsets.try_for_each(async move |offset| {
        done.set(offset?.flatten_err()?);
        anyhow::Ok(())
    }));

    while let Some(offset) = to_commit.changed().await {
        // The consumer continues meanwhile.
        commits.run(|_attempt| commit(*offset)).await.flatten_err()?;
        rt.sleep(Duration::from_millis(100)).await;
    }
    consumer.await?
}

async fn apply(event: Event) -> anyhow::Result<u64> {
    // Your handler. It must ignore offsets that the account has passed: a restart replays the
    // events after the last commit, and a call that timed out can commit late.
    // Every error is retried forever, so return `Ok` to skip an event that can never succeed. A
    // panic isn't retried. It ends the consumer before this offset is committed, but the account's
    // later events may already have been applied.
    Ok(event.offset)
}

async fn commit(offset: u64) -> anyhow::Result<()> {
    // Your commit. If the partition has been reassigned, a `GiveUp` ends the consumer.
    // Kafka expects the offset of the next event, so commit `offset + 1` there.
    println!("committed {offset}");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    consume(
        Tokio::current()?,
        stream::iter(1..=100).map(|offset| Event { offset, account: offset % 7 }),
    )
    .await
}
