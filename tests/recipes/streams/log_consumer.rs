//! A consumer that applies 100 events and commits their offsets.

use crate::support::{Fault, Service, finish};

recipe!("docs/components/streams.md#a-log-consumer-that-commits-offsets", apply, commit);

const DATABASE: Service = Service("database");
const BROKER: Service = Service("broker");

async fn apply(event: Event) -> anyhow::Result<u64> {
    DATABASE.call(event.offset).await.map(|()| event.offset)
}

async fn commit(offset: u64) -> anyhow::Result<u64> {
    let applied = DATABASE.succeeded();
    let missing = (1..=offset).find(|earlier| !applied.contains(earlier));
    assert_eq!(missing, None, "all events up to {offset} should have been applied");
    BROKER.call(offset).await.map(|()| offset)
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_hangs_is_retried() {
    BROKER.inject(Fault::Hang, 1..=1);
    finish(main()).await.unwrap();
    assert_eq!(BROKER.succeeded().last(), Some(&100));
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_fails_is_retried() {
    BROKER.inject(Fault::Fail, 1..=3);
    finish(main()).await.unwrap();
    assert_eq!(BROKER.succeeded().last(), Some(&100));
}

#[tokio::test(start_paused = true)]
async fn commits_wait_for_events_that_are_slow_or_hang() {
    DATABASE.inject(Fault::Delay(Duration::from_secs(5)), 10..=10);
    DATABASE.inject(Fault::Hang, 50..=50);
    finish(main()).await.unwrap();
    assert_eq!(BROKER.succeeded().last(), Some(&100));
}
