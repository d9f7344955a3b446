//! Nodes that panic, reject calls or are full, with breakers, limits and deadlines.

use std::assert_matches;
use std::time::Duration;

use mtaio::cache::{
    CacheNode, DistributedCache, DistributedError, MemoryNode, NodeError, NodeFuture,
    ReplicaFailure,
};
use mtaio::policy::PolicyError;
use mtaio::time::Deadline;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use crate::cache::shared::{over, three};

/// A node that returns the same result for every call.
struct Always<F>(F);

impl<F: Fn() -> NodeError + Send + Sync + 'static> CacheNode for Always<F> {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, _key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        Box::pin(async { Err((self.0)()) })
    }

    fn insert<'a>(
        &'a self,
        _key: &'a [u8],
        _value: &'a [u8],
        _ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        Box::pin(async { Err((self.0)()) })
    }

    fn remove<'a>(&'a self, _key: &'a [u8]) -> NodeFuture<'a, bool> {
        Box::pin(async { Err((self.0)()) })
    }

    fn clear<'a>(&'a self, _prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        Box::pin(async { Err((self.0)()) })
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        Box::pin(async { Err((self.0)()) })
    }
}

fn beside<R: Runtime>(
    rt: &R,
    error: impl Fn() -> NodeError + Send + Sync + 'static,
) -> DistributedCache<u32, u64> {
    let node = || MemoryNode::new(rt, 1 << 20).expect("valid settings");
    let cache = DistributedCache::builder()
        .namespace("mtaio")
        .node("ada", node())
        .node("bob", Always(error))
        .node("eve", node())
        .replication(3);
    cache.build(rt).expect("valid settings")
}

on_every_runtime!(seeds = 10; errors_report_which_nodes_failed);

in_virtual_time!(seeds = 10; a_failing_node_is_bypassed);

async fn a_failing_node_is_bypassed<R: Runtime>(rt: R) {
    let cache = beside(&rt, || panic!("on purpose"));
    for key in 0..20 {
        cache.insert(&key, &7).await.expect("two nodes should be a quorum");
        assert_eq!(cache.get(&key).await.ok(), Some(Some(7)));
    }
    cache.remove(&3).await.expect("two nodes should be a quorum");
    assert_eq!(cache.get(&3).await.ok(), Some(None));
    cache.settled().await;
    let stats = cache.node_stats();
    assert_eq!(stats[1].breaker.opened, 1, "a panic should count against the node");
    assert_eq!(stats[0].breaker.failures + stats[2].breaker.failures, 0);

    // A full node does not open its breaker, as it can still be read.
    let cache = beside(&rt, || NodeError::full("no memory"));
    for key in 0..20 {
        cache.insert(&key, &7).await.expect("two nodes should be a quorum");
        assert_eq!(cache.get(&key).await.ok(), Some(Some(7)));
    }
    cache.settled().await;
    assert_eq!(cache.node_stats()[1].breaker.opened, 0);
    assert!(cache.stats().writes_missed >= 20);
}

async fn errors_report_which_nodes_failed<R: Runtime>(rt: R) {
    let cache = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .node("ada", Always(|| NodeError::refused("wrong password")));
    let cache = cache.build(&rt).expect("valid settings");
    let error = cache.get(&1).await.expect_err("the call should fail");
    let message = "read: 0 of 1 nodes answered; `ada`: the node rejected the call: wrong password";
    assert_eq!(error.to_string(), message);
    assert!(!error.is_retryable(), "a rejection should not be retryable");
    let DistributedError::Quorum(error) = error else { panic!("{error}") };
    let reason = error.failures()[0].reason();
    assert_matches!(reason, ReplicaFailure::Node(PolicyError::Failed(NodeError::Refused { .. })));
    assert_eq!((error.done(), error.needed()), (0, 1));

    let error = cache.clear().await.expect_err("the call should fail");
    assert!(error.to_string().starts_with("clearing: 0 of 1 nodes answered; `ada`: "), "{error}");
    assert_eq!(error.key(), None);
    let pinged = cache.ping().await;
    assert_matches!(&pinged[..], [("ada", Err(PolicyError::Failed(_)))]);
}

#[test]
fn the_callers_deadline_does_not_count_against_the_node() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        nodes[0].set_link(mtaio::cache::Link::Silent);
        let cache = over(&nodes[..1], 1).build(&rt).unwrap();
        for _ in 0..20 {
            let begun = rt.now();
            let deadline = Deadline::after(&rt, ms(10));
            let read = deadline.run(&rt, async { cache.get(&1).await });
            let read = read.await;
            assert!(!matches!(read, Ok(Ok(_))), "the call should fail without a reply");
            assert!(rt.now() - begun <= ms(10), "the call should end by its deadline");
        }
        let breaker = cache.node_stats()[0].breaker;
        assert_eq!((breaker.calls, breaker.opened), (0, 0));
        // But the node's own timeout is a failure.
        for _ in 0..5 {
            cache.get(&1).await.unwrap_err();
        }
        assert_eq!(cache.node_stats()[0].breaker.opened, 1);
        let error = cache.get(&1).await.unwrap_err();
        assert!(error.to_string().contains("the breaker is open"), "{error}");
        assert!(error.retry_after().is_some());
    });
}

#[test]
fn calls_to_a_slow_node_are_bounded() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        nodes[0].set_link(mtaio::cache::Link::Silent);
        let cache = over(&nodes[..1], 1).node_calls(4);
        let cache = cache.build(&rt).unwrap();
        let callers: Vec<_> = (0..30)
            .map(|key| {
                let cache = cache.clone();
                rt.spawn(async move { cache.get(&key).await.unwrap_err() })
            })
            .collect();
        rt.sleep(ms(10)).await;
        let calls = cache.node_stats()[0].calls;
        assert_eq!((calls.in_use, calls.waiting, calls.turned_away), (4, 16, 10));
        for caller in callers {
            caller.await.unwrap();
        }
        assert_eq!(cache.node_stats()[0].calls.in_use, 0);
    });
}
