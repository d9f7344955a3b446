//! A shared cache warns about the removals that it can't replay.

use std::time::Duration;

use mtaio::cache::{
    CacheNode, DistributedCache, FaultNode, Link, MemoryNode, NodeError, NodeFaults, NodeFuture,
};
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::log::set_subscriber;
use mtaio_test::{Host, SmolOwn, TokioCurrentThread, block_on, ms, poll_once};

use super::{event_lines, logged, recorder};

const WARNING: &str = "WARN [] removals can't be replayed, so a node may serve old values until they \
                       expire namespace=\"mtaio\" node=\"ada\" ";

fn cache(rt: &impl Runtime, node: impl CacheNode) -> DistributedCache<String, u32> {
    DistributedCache::builder().namespace("mtaio").node("ada", node).build(rt).unwrap()
}

fn node(rt: &impl Runtime, link: Link) -> FaultNode<MemoryNode> {
    let node = FaultNode::new(rt, MemoryNode::new(rt, 1_000).unwrap(), NodeFaults::new()).unwrap();
    node.set_link(link);
    node
}

/// The remaining fields of each warning.
fn warnings(lines: &[String]) -> Vec<&str> {
    lines.iter().filter_map(|line| line.strip_prefix(WARNING)).collect()
}

#[test]
fn a_removal_that_is_replayed_is_not_logged() {
    let (lines, _) = logged(async |rt: Sim| {
        let node = node(&rt, Link::Down);
        let cache = cache(&rt, node.clone());
        cache.remove(&"a".into()).await.unwrap_err();
        node.set_link(Link::Up);
        rt.sleep(ms(2_000)).await;
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn dropping_the_cache_logs_its_pending_removals() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = cache(&rt, node(&rt, Link::Down));
        cache.remove_many(&["a".into(), "b".into()]).await.unwrap_err();
        cache.invalidate_tag("c").await.unwrap_err();
    });
    assert_eq!(warnings(&lines), ["removals=3 reason=\"the cache was dropped\""]);
}

#[test]
fn an_overflow_is_logged_and_a_long_outage_discards_nothing() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = cache(&rt, node(&rt, Link::Down));
        for number in 0..10 {
            cache.remove(&number.to_string().repeat(1 << 20)).await.unwrap_err();
        }
        rt.sleep(Duration::from_secs(370)).await;
    });
    let expected = [
        "removals=3 reason=\"more than 16 MiB of them were pending\"",
        "removals=7 reason=\"the cache was dropped\"",
    ];
    assert_eq!(warnings(&lines), expected);
}

#[test]
fn a_permanent_rejection_is_logged_with_its_reason() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = cache(&rt, node(&rt, Link::Up));
        cache.remove(&"a".repeat(1_000)).await.unwrap_err();
        rt.sleep(ms(60_000)).await;
    });
    let [warning] = warnings(&lines)[..] else { panic!("expected one warning: {lines:#?}") };
    assert!(warning.starts_with("removals=1 ") && warning.contains("too large"), "{warning}");
}

fn a_runtime_that_has_shut_down_is_logged<H: Host>() {
    let rt = H::run(async |rt| DynRuntime::new(&rt));
    let log = recorder();
    let _guard = set_subscriber(log.clone());

    let cache = cache(&rt, node(&rt, Link::Silent));
    for key in ["a", "b", "c", "d"] {
        let key = key.to_owned();
        assert!(block_on(poll_once(&mut Box::pin(cache.remove(&key)))).is_pending());
    }

    let lines = event_lines(&log);
    let expected =
        [1, 2, 4].map(|count| format!("removals={count} reason=\"the runtime has shut down\""));
    assert_eq!(warnings(&lines), expected);
}

#[test]
fn a_runtime_that_has_shut_down_is_logged_on_tokio() {
    a_runtime_that_has_shut_down_is_logged::<TokioCurrentThread>();
}

#[test]
fn a_runtime_that_has_shut_down_is_logged_on_smol() {
    a_runtime_that_has_shut_down_is_logged::<SmolOwn>();
}

/// Rejects every call, as after a failed login.
struct Locked;

impl Locked {
    fn reject<T: 'static>() -> NodeFuture<'static, T> {
        Box::pin(async { Err(NodeError::refused("WRONGPASS")) })
    }
}

impl CacheNode for Locked {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, _: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        Self::reject()
    }

    fn insert<'a>(&'a self, _: &'a [u8], _: &'a [u8], _: Option<Duration>) -> NodeFuture<'a, ()> {
        Self::reject()
    }

    fn remove<'a>(&'a self, _: &'a [u8]) -> NodeFuture<'a, bool> {
        Self::reject()
    }

    fn clear<'a>(&'a self, _: &'a [u8]) -> NodeFuture<'a, ()> {
        Self::reject()
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        Self::reject()
    }
}

#[test]
fn a_node_that_rejects_reads_is_logged_once() {
    let (lines, _) = logged(async |rt: Sim| {
        let cache = cache(&rt, Locked);
        cache.remove_many(&["a".into(), "b".into()]).await.unwrap_err();
        rt.sleep(ms(60_000)).await;
    });
    let [first, _] = &lines[..] else { panic!("expected two warnings: {lines:#?}") };
    assert!(first.starts_with("WARN [] a node rejects reads") && first.contains("WRONGPASS"));
    assert_eq!(warnings(&lines), ["removals=2 reason=\"the cache was dropped\""]);
}
