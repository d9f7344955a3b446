//! A consumer that applies events and commits their offsets.

use futures::channel::mpsc::{UnboundedSender, unbounded};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("docs/components/streams.md#a-log-consumer-that-commits-offsets", apply, commit);

const DATABASE: Service = Service("database");
const BROKER: Service = Service("broker");

/// The offset of an event that makes the handler panic.
const POISON: u64 = 666;

async fn apply(event: Event) -> anyhow::Result<u64> {
    assert_ne!(event.offset, POISON);
    DATABASE.call(event.offset).await.map(|()| event.offset)
}

async fn commit(offset: u64) -> anyhow::Result<()> {
    let applied = DATABASE.succeeded();
    let missing = (1..=offset).find(|earlier| !applied.contains(earlier));
    assert_eq!(missing, None, "all events up to {offset} should have been applied");
    BROKER.call(offset).await
}

#[tokio::test(start_paused = true)]
async fn commits_wait_for_events_that_are_slow_or_hang() {
    DATABASE.inject(Fault::Delay(5 * SECOND), 10..=10);
    DATABASE.inject(Fault::Hang, 50..=50);
    finish(main()).await.unwrap();
    assert_eq!(BROKER.succeeded().last(), Some(&100));

    for account in 0..7 {
        let applied = DATABASE.succeeded().into_iter().filter(|offset| offset % 7 == account);
        assert!(applied.is_sorted(), "the events of account {account} should keep their order");
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_log_is_committed_after_each_outage() {
    let (log, _consumer) = start();
    let mut last = 0;
    for service in [BROKER, DATABASE] {
        for fault in [Fault::Hang, Fault::Fail, Fault::Hang] {
            service.start_incident(fault);
            append(&log, last + 1..=last + 20);
            last += 20;
            sleep(5 * MINUTE).await;

            service.recover();
            sleep(MINUTE).await;
            assert_eq!(BROKER.succeeded().last(), Some(&last), "after {fault:?} in {}", service.0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reassigned_partition_is_no_longer_consumed() {
    BROKER.start_incident(Fault::Reject);
    let (log, consumer) = start();
    append(&log, 1..=5);
    finish(consumer).await.unwrap().unwrap_err();

    sleep(SECOND).await;
    assert!(log.is_closed(), "the consumer should be cancelled");
    assert_eq!(BROKER.called().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_panic_ends_the_consumer_before_its_offset_is_committed() {
    let (log, consumer) = start();
    append(&log, 1..=POISON + 10);
    finish(consumer).await.unwrap().unwrap_err();
    assert_eq!(BROKER.succeeded().last(), Some(&(POISON - 1)));
}

#[tokio::test(start_paused = true)]
async fn events_that_always_fail_hold_up_only_their_accounts_and_the_commits() {
    DATABASE.poison(Fault::Fail, [5, 6]);
    let (log, _consumer) = start();
    append(&log, 1..=70);

    sleep(MINUTE).await;
    assert_eq!(DATABASE.succeeded().len(), 50);
    assert_eq!(BROKER.succeeded().last(), Some(&4));
}

fn start() -> (UnboundedSender<Event>, JoinHandle<anyhow::Result<()>>) {
    let (log, events) = unbounded();
    (log, tokio::spawn(consume(Tokio::current().unwrap(), events)))
}

fn append(log: &UnboundedSender<Event>, offsets: impl Iterator<Item = u64>) {
    for offset in offsets {
        let event = Event { offset, account: offset % 7 };
        log.unbounded_send(event).expect("the consumer should be running");
    }
}
