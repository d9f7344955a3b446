//! What a publisher does with a full stream. The streams must not exist on the server yet.

use std::assert_matches;
use std::ops::Range;

use mtaio::Retryable;
use mtaio::cache::NodeError;
use mtaio::pipeline::{Failure, Outcome, Source};
use mtaio::queue::Overflow;
use mtaio_redis::stream::{Consumer, Publisher, Receipt, StreamNode};
use mtaio_runtime::Runtime;

use crate::common::hosts::PATIENCE;

/// One stream, whose entries are numbered.
struct Stream<'a, R, N> {
    rt: &'a R,
    node: &'a N,
    name: &'static str,
}

impl<R: Runtime, N: StreamNode + Clone> Stream<'_, R, N> {
    /// Returns the numbers that were accepted, and the message of the last rejection.
    async fn publish(&self, overflow: Overflow, numbers: Range<u32>) -> (Vec<u32>, String) {
        let publisher = Publisher::new(self.node, self.name, overflow).expect("valid settings");
        let mut accepted = Vec::new();
        let mut rejection = String::new();
        for number in numbers {
            match publisher.publish([("number", number.to_string())]).await {
                Ok(_) => accepted.push(number),
                Err(error) => {
                    assert_matches!(error, NodeError::Full { .. });
                    assert!(error.is_retryable());
                    rejection = error.to_string();
                }
            }
        }
        (accepted, rejection)
    }

    fn consumer(&self, group: &str) -> Consumer {
        let builder = Consumer::builder(self.node, self.name, group).lease(5 * PATIENCE);
        builder.build(self.rt).expect("valid settings")
    }
}

async fn take(consumer: &Consumer) -> (u32, Receipt) {
    let taken = consumer.take().await.expect("`take` should succeed");
    let (entry, receipt) = taken.expect("a stream has no end");
    (entry.parse("number").expect("expected a number"), receipt)
}

async fn settle(consumer: &Consumer, receipt: &Receipt, outcome: Outcome) {
    consumer.settle(receipt, &outcome).await.expect("`settle` should succeed");
}

async fn finish(consumer: &Consumer, count: usize) -> Vec<u32> {
    let mut numbers = Vec::new();
    for _ in 0..count {
        let (number, receipt) = take(consumer).await;
        settle(consumer, &receipt, Outcome::Finish).await;
        numbers.push(number);
    }
    numbers
}

pub(crate) async fn full_streams_follow_their_overflow<R: Runtime, N: StreamNode + Clone>(
    rt: &R,
    node: &N,
) {
    let stream = |name| Stream { rt, node, name };
    every_accepted_entry_arrives_after_an_outage(stream("outage")).await;
    the_slowest_group_decides(stream("groups")).await;
    a_recent_dead_letter_can_be_retried(stream("letters")).await;
    a_lower_capacity_trims_only_finished_entries(stream("lowered")).await;
    drop_oldest_accepts_everything(stream("samples")).await;
}

async fn every_accepted_entry_arrives_after_an_outage(
    stream: Stream<'_, impl Runtime, impl StreamNode + Clone>,
) {
    const OVERFLOW: Overflow = Overflow::Error(20);

    let (accepted, rejection) = stream.publish(OVERFLOW, 0..30).await;
    assert_eq!(accepted, Vec::from_iter(0..20));
    let expected =
        "the stream `outage` has reached its capacity of 20 entries, and no group reads it";
    assert!(rejection.ends_with(expected), "{rejection}");

    let billing = stream.consumer("billing");
    assert_eq!(finish(&billing, 20).await, accepted);

    let (accepted, rejection) = stream.publish(OVERFLOW, 30..60).await;
    assert_eq!(accepted, Vec::from_iter(30..50));
    assert!(rejection.ends_with("the group `billing` hasn't finished the oldest"), "{rejection}");
    assert_eq!(finish(&billing, 20).await, accepted);
    assert_eq!(billing.stats().trimmed, 0);
}

async fn the_slowest_group_decides(stream: Stream<'_, impl Runtime, impl StreamNode + Clone>) {
    const OVERFLOW: Overflow = Overflow::Error(12);
    stream.publish(OVERFLOW, 0..12).await;
    let billing = stream.consumer("billing");
    let shipping = stream.consumer("shipping");
    finish(&billing, 12).await;
    finish(&shipping, 2).await;
    let (_, pending) = take(&shipping).await;
    finish(&shipping, 8).await;

    let (accepted, rejection) = stream.publish(OVERFLOW, 12..15).await;
    assert_eq!(accepted, [12, 13], "the pending entry should stay");
    assert!(rejection.contains("`shipping`"), "{rejection}");

    settle(&shipping, &pending, Outcome::Finish).await;
    let (accepted, _) = stream.publish(OVERFLOW, 14..30).await;
    assert_eq!(accepted, Vec::from_iter(14..23), "the unread entry should stay");
    assert_eq!(finish(&shipping, 12).await, Vec::from_iter(11..23));
}

async fn a_recent_dead_letter_can_be_retried(
    stream: Stream<'_, impl Runtime, impl StreamNode + Clone>,
) {
    stream.publish(Overflow::Error(3), 0..3).await;
    let billing = stream.consumer("billing");
    finish(&billing, 2).await;
    let (_, receipt) = take(&billing).await;
    settle(&billing, &receipt, Outcome::GiveUp(Failure::new("busy"))).await;

    assert_eq!(stream.publish(Overflow::Error(3), 3..5).await.0, [3, 4]);
    assert_eq!(billing.retry_all().await.expect("`retry_all` should succeed"), 1);
    assert!(stream.publish(Overflow::Error(3), 5..6).await.0.is_empty(), "it is pending again");

    let mut numbers = finish(&billing, 3).await;
    numbers.sort_unstable();
    assert_eq!(numbers, [2, 3, 4]);
}

async fn a_lower_capacity_trims_only_finished_entries(
    stream: Stream<'_, impl Runtime, impl StreamNode + Clone>,
) {
    stream.publish(Overflow::Error(1_000), 0..110).await;
    let billing = stream.consumer("billing");
    finish(&billing, 105).await;

    // Each call trims up to 100 entries.
    assert_eq!(stream.publish(Overflow::Error(2), 110..115).await.0, [110, 111]);
    assert_eq!(finish(&billing, 7).await, Vec::from_iter(105..112));
}

async fn drop_oldest_accepts_everything(stream: Stream<'_, impl Runtime, impl StreamNode + Clone>) {
    // A server trims 100 entries at a time.
    let (accepted, _) = stream.publish(Overflow::DropOldest(10), 0..120).await;
    assert_eq!(accepted.len(), 120);

    let (first, _) = take(&stream.consumer("charts")).await;
    assert!((100..=110).contains(&first), "{first}");
}
