//! Streams that fill their server.

use std::assert_matches;

use mtaio::cache::NodeError;
use mtaio::pipeline::{Outcome, Source};
use mtaio::queue::Overflow;
use mtaio::time::timeout;
use mtaio_redis::stream::{Consumer, Publisher};

use super::{Deployment, Node};
use crate::common::hosts::PATIENCE;

const ENTRIES: usize = 100;

impl<N: Node> Deployment<'_, N> {
    /// Publishes an entry of 30 KB.
    async fn publish(&self, overflow: Overflow) -> Result<String, NodeError> {
        let publisher = Publisher::new(&self.node, "orders", overflow).expect("valid settings");
        publisher.publish([("text", [b'x'; 30_000])]).await
    }

    /// Fills the server with a stream, and returns the ids of its entries.
    async fn fill_with_entries(&self) -> Vec<String> {
        let mut ids = Vec::new();
        for _ in 0..ENTRIES {
            ids.push(
                self.publish(Overflow::Error(1_000)).await.expect("the server should have room"),
            );
        }

        self.fill();
        ids
    }

    fn consumer(&self, group: &str) -> Consumer {
        let builder = Consumer::builder(&self.node, "orders", group).lease(5 * PATIENCE);
        builder.build(&self.on.rt).expect("valid settings")
    }

    /// Finishes the next `count` entries, and returns their ids.
    async fn finish(&self, consumer: &Consumer, count: usize) -> Vec<String> {
        let mut ids = Vec::new();
        for _ in 0..count {
            let taken = timeout(&self.on.rt, PATIENCE, consumer.take()).await;
            let taken = taken.expect("an entry should arrive").expect("`take` should succeed");
            let (entry, receipt) = taken.expect("a stream has no end");

            consumer.settle(&receipt, &Outcome::Finish).await.expect("`settle` should succeed");
            ids.push(entry.id().to_owned());
        }
        ids
    }
}

pub(crate) async fn a_new_group_consumes_a_stream_that_fills_the_server(
    it: Deployment<'_, impl Node>,
) {
    let ids = it.fill_with_entries().await;

    assert_eq!(it.finish(&it.consumer("billing"), ENTRIES).await, ids);
    assert_matches!(it.publish(Overflow::Error(1_000)).await, Err(NodeError::Full { .. }));
}

pub(crate) async fn a_lower_max_len_makes_room(it: Deployment<'_, impl Node>) {
    it.fill_with_entries().await;

    assert_matches!(it.publish(Overflow::DropOldest(1_000)).await, Err(NodeError::Full { .. }));
    assert_eq!(it.say("XLEN orders"), format!(":{ENTRIES}"), "nothing should be trimmed");

    it.publish(Overflow::DropOldest(10)).await.expect("the publisher should make room");
    assert_eq!(it.say("XLEN orders"), ":10");

    // If trimming doesn't free enough, the caller gets the server's error.
    it.fill_for_good();
    assert_matches!(it.publish(Overflow::DropOldest(5)).await, Err(NodeError::Full { .. }));
    assert_eq!(it.say("XLEN orders"), ":5");
}

pub(crate) async fn a_lower_capacity_makes_room_and_loses_no_work(it: Deployment<'_, impl Node>) {
    let ids = it.fill_with_entries().await;
    let billing = it.consumer("billing");
    assert_matches!(it.publish(Overflow::Error(40)).await, Err(NodeError::Full { .. }));

    it.finish(&billing, 70).await;
    it.publish(Overflow::Error(40)).await.expect("the publisher should make room");
    assert_eq!(it.say("XLEN orders"), ":40");
    assert_eq!(it.finish(&billing, 30).await, ids[70..]);
}

/// The steps of "Redis Streams: Publishing".
pub(crate) async fn trimming_by_id_makes_room_and_loses_no_work(it: Deployment<'_, impl Node>) {
    let ids = it.fill_with_entries().await;
    let billing = it.consumer("billing");
    let shipping = it.consumer("shipping");
    it.finish(&billing, 80).await;
    it.finish(&shipping, 70).await;
    let _unfinished = shipping.take().await.expect("`take` should succeed");
    it.finish(&shipping, 20).await;

    let shown = it.shell(
        "redis-cli -c xinfo groups orders
         redis-cli -c xpending orders billing
         redis-cli -c xpending orders shipping",
    );
    let lowest = ids.iter().find(|id| shown.contains(id)).expect("expected an id");
    it.shell(&format!("redis-cli -c xtrim orders minid {lowest}"));

    it.publish(Overflow::Error(1_000)).await.expect("the server should have room again");
    assert!(it.shell("redis-cli -c xrange orders - + count 1").contains(&ids[70]));
    assert_eq!(it.finish(&billing, 20).await, ids[80..]);
    assert_eq!(it.finish(&shipping, 9).await, ids[91..]);
    assert_eq!((billing.stats().trimmed, shipping.stats().trimmed), (0, 0));
}
