//! `max_refreshes` on both kinds of cache.

#![allow(clippy::expect_used, reason = "a test may fail")]

use std::sync::Arc;

use futures::future::join_all;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Sim};
use mtaio_test::{Census, Repeatable, in_virtual_time, ms, on_every_runtime};

const KEYS: u32 = 20;
const OLD: u32 = 1;
const NEW: u32 = 2;

type Loaded = Result<Option<u32>, ()>;

/// A cache whose values are due for a refresh after 10 ms, and last for days.
enum Cache {
    Local(Arc<TtlCache<u32, Option<u32>>>),
    Layered(LayeredCache<u32, u32>),
}

impl Cache {
    fn local(rt: &impl Runtime, max: usize) -> Self {
        let cache = TtlCache::builder(100).default_ttl(ms(1_000_000_000)).refresh_ahead(1e-8);
        Self::Local(Arc::new(cache.max_refreshes(max).build(rt).expect("valid settings")))
    }

    fn layered(rt: &impl Runtime, node: MemoryNode, max: usize) -> Self {
        let shared = DistributedCache::builder()
            .namespace("mtaio")
            .node("a", node)
            .default_ttl(ms(1_000_000_000));
        let cache =
            LayeredCache::builder(&shared.build(rt).expect("valid settings")).local_ttl(ms(60_000));
        Self::Layered(cache.refresh_ahead(1e-8).max_refreshes(max).build().expect("valid settings"))
    }

    async fn fill(&self, rt: &impl Runtime) {
        for key in 0..KEYS {
            self.read(key, async { Ok(Some(OLD)) }).await;
        }
        rt.sleep(ms(20)).await;
    }

    async fn read(&self, key: u32, load: impl Future<Output = Loaded> + Send + 'static) -> u32 {
        let value = match self {
            Self::Local(cache) => cache.get_or_refresh(&key, || load).await.ok(),
            Self::Layered(cache) => cache.get_or_refresh(&key, || load).await.ok(),
        };
        value.flatten().expect("the read should succeed")
    }

    /// Reads `key` with a load that takes 5 ms, and that `origin` counts.
    async fn read_from(&self, rt: &impl Runtime, origin: &Census, key: u32) -> u32 {
        let rt = rt.clone();
        let origin = origin.clone();
        let load = async move {
            let _running = origin.enter();
            rt.sleep(ms(5)).await;
            Ok(Some(NEW))
        };
        self.read(key, load).await
    }

    /// Reads each key until it has been refreshed, and returns the origin's peak concurrency.
    async fn refresh_all(&self, rt: &impl Runtime, keys: std::ops::Range<u32>) -> usize {
        let origin = Census::default();
        let mut old: Vec<_> = keys.collect();
        while !old.is_empty() {
            for key in std::mem::take(&mut old) {
                if self.read_from(rt, &origin, key).await == OLD {
                    old.push(key);
                }
            }
            rt.sleep(ms(7)).await;
        }
        origin.most()
    }
}

fn node(rt: &impl Runtime) -> MemoryNode {
    MemoryNode::new(rt, 1 << 20).expect("valid settings")
}

fn both(rt: &impl Runtime, max: usize) -> [Cache; 2] {
    [Cache::local(rt, max), Cache::layered(rt, node(rt), max)]
}

async fn the_limit_is_never_exceeded<R: Runtime>(rt: R) {
    let cache = Cache::local(&rt, 3);
    cache.fill(&rt).await;
    assert!(cache.refresh_all(&rt, 0..KEYS).await <= 3);
    rt.sleep(ms(50)).await;
}

async fn later_reads_make_up_for_skipped_refreshes<R: Runtime>(rt: R) {
    for cache in both(&rt, 8) {
        cache.fill(&rt).await;
        assert_eq!(cache.refresh_all(&rt, 0..KEYS).await, 8);
        rt.sleep(ms(2_000)).await;
    }
}

on_every_runtime!(the_limit_is_never_exceeded);
in_virtual_time!(seeds = 10; later_reads_make_up_for_skipped_refreshes);

#[test]
fn misses_are_not_limited() {
    Sim::run(0, |rt| async move {
        for cache in both(&rt, 1) {
            let origin = Census::default();
            join_all((0..5).map(|key| cache.read_from(&rt, &origin, key))).await;
            assert_eq!(origin.most(), 5);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_fails_or_panics_stops_counting() {
    let rt = Repeatable::wrap(mtaio_tokio::Tokio::current().unwrap());
    for cache in both(&rt, 2) {
        cache.fill(&rt).await;
        cache.read(0, async { Err(()) }).await;
        cache.read(1, async { panic!("a bug in the loader") }).await;
        rt.sleep(ms(10)).await;

        let origin = Census::default();
        join_all((0..5).map(|key| cache.read_from(&rt, &origin, key))).await;
        rt.sleep(ms(10)).await;
        assert_eq!(origin.most(), 2);
    }
}

#[test]
fn a_cancelled_refresh_stops_counting() {
    let explore = Explore::new().seeds(0..2).cancel(Cancel::AtEveryAwait("cache refresh"));
    Sim::explore(explore, |rt| async move {
        for cache in both(&rt, 1) {
            cache.fill(&rt).await;
            let mut loads = 0;
            for key in 0..3 {
                let origin = Census::default();
                cache.read_from(&rt, &origin, key).await;
                rt.sleep(ms(100)).await;
                loads += origin.most();
            }
            assert!(loads >= 2, "only the cancelled refresh should be missing");
        }
    });
}

#[test]
fn a_refresh_whose_runtime_shuts_down_before_it_starts_stops_counting() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let cache = runtime().block_on(async {
        let rt = mtaio_tokio::Tokio::current().unwrap();
        let cache = Cache::local(&rt, 1);
        cache.fill(&rt).await;
        cache.read(0, std::future::pending()).await;
        cache
    });

    for key in 0..2 {
        assert_eq!(runtime().block_on(cache.read(key, async { Ok(Some(NEW)) })), NEW);
    }
}

#[test]
fn a_skipped_refresh_holds_no_claim_and_a_lost_claim_stops_counting() {
    Sim::run(0, |rt| async move {
        let node = node(&rt);
        let [a, b] = [node.client(), node].map(|node| Cache::layered(&rt, node, 1));
        a.fill(&rt).await;

        let origin = Census::default();
        for (cache, key, loads) in [(&a, 0, 1), (&a, 1, 1), (&b, 0, 1), (&b, 1, 2)] {
            assert_eq!(cache.read_from(&rt, &origin, key).await, OLD);
            rt.sleep(ms(1)).await;
            assert_eq!(origin.now(), loads);
        }
        rt.sleep(ms(2_000)).await;
    });
}
