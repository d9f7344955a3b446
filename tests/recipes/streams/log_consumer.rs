//! A consumer that applies events and commits their offsets.

use std::collections::BTreeSet;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{Capacity, Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/stream_log_consumer.rs", apply, commit);

const DATABASE: Service = Service("database");
const BROKER: Service = Service("broker");

/// The offset of an event that makes the handler panic.
const POISON: u64 = 666;

async fn apply(event: Event) -> anyhow::Result<u64> {
    assert_ne!(event.offset, POISON);
    DATABASE.call(event.offset).await.map(|()| event.offset)
}

async fn commit(offset: u64) -> anyhow::Result<()> {
    let applied = BTreeSet::from_iter(DATABASE.succeeded());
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
            sleep(MINUTE + SECOND).await; // A timeout, and the longest backoff.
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

#[tokio::test(start_paused = true)]
async fn the_retries_of_a_busy_log_back_off_in_an_outage() {
    let (log, _consumer) = start();
    DATABASE.start_incident(Fault::Fail);
    for second in 0..35 {
        let calls = DATABASE.called().len();
        for offset in 10 * second + 1..=10 * second + 10 {
            log.unbounded_send(Event { offset, account: offset }).unwrap();
            sleep(SECOND / 10).await;
        }
        let calls = DATABASE.called().len() - calls;
        assert!(calls < 150, "{calls} calls after {second} s, for ten events a second");
    }

    DATABASE.recover();
    sleep(31 * SECOND).await;
    assert_eq!(BROKER.succeeded().last(), Some(&350));
}

#[tokio::test(start_paused = true)]
async fn an_event_that_commits_after_its_timeout_can_follow_later_ones() {
    DATABASE.inject(Fault::CommitAfter(MINUTE), 1..=1);
    let (log, _consumer) = start();
    append(&log, 1..=8);

    sleep(2 * MINUTE).await;
    assert_eq!(DATABASE.succeeded()[6..], [1, 8, 1], "the page has the handler ignore it");
    assert_eq!(BROKER.succeeded().last(), Some(&8));
}

#[tokio::test(start_paused = true)]
async fn no_event_is_retried_when_they_arrive_at_twice_the_capacity() {
    let capacity = Capacity { concurrency: 4, latency: SECOND };
    DATABASE.set_capacity(capacity);
    let (log, _consumer) = start();
    for offset in 1..=400 {
        log.unbounded_send(Event { offset, account: offset }).unwrap();
        sleep(capacity.interval() / 2).await;
    }

    sleep(52 * SECOND).await;
    assert_eq!((DATABASE.called().len(), BROKER.succeeded().last()), (400, Some(&400)));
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
