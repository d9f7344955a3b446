//! A tag's generation outlives its values, and extending it never undoes an invalidation.

use std::time::Duration;

use futures_util::future::join;
use mtaio::cache::{CacheNode, DistributedCache, DistributedCacheBuilder, Link, NodeFuture};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{in_virtual_time, ms};

use crate::cache::shared::{below, over, three};

const TTL: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_hours(24);

in_virtual_time!(
    seeds = 20;
    an_extended_generation_does_not_outlive_a_missed_invalidation,
    a_node_without_atomic_writes_gets_no_extension,
);

fn tagged<R: Runtime>(
    rt: &R,
    builder: DistributedCacheBuilder<u32, u64>,
) -> DistributedCache<u32, u64> {
    builder.default_ttl(TTL).tags_of(|_, _| ["all"]).build(rt).expect("valid settings")
}

/// Only the simulator advances the wall clock.
#[test]
fn a_busy_tag_is_extended_rarely_and_loses_no_value() {
    Sim::run(0, |rt| async move {
        for replication in [1, 3] {
            let cache = tagged(&rt, over(&three(&rt, ms(0)), replication));
            for key in 0..25 {
                cache.insert(&key, &7).await.unwrap();
                rt.sleep(TTL - ms(500)).await;
                assert_eq!(cache.get(&key).await.ok(), Some(Some(7)), "key {key}");
            }
            assert_eq!(cache.stats().writes, 25 + 3, "expected one creation and two extensions");
        }
    });
}

#[test]
fn an_extension_never_undoes_a_concurrent_invalidation() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        for (replication, is_lost) in [(1, false), (1, true), (3, false)] {
            let nodes = three(&rt, ms(4));
            let [a, b] = [(); 2].map(|()| tagged(&rt, over(&nodes, replication)));
            a.insert(&1, &7).await.unwrap();
            rt.sleep(TTL * 79 / 10).await;
            a.insert(&1, &7).await.unwrap();
            // From now on, a write extends the generation.
            rt.sleep(TTL / 2).await;

            let invalidate = async {
                rt.sleep(ms(below(&rt, 6) as u64)).await;
                if !is_lost {
                    return b.invalidate_tag("all").await.unwrap();
                }
                for node in &nodes {
                    node.node().clear(b"mtaio:v1:\0tag:").await.unwrap();
                }
            };
            join(a.insert_with_ttl(&2, &7, DAY), invalidate).await.0.unwrap();
            for cache in [&a, &b] {
                assert_eq!(cache.get(&1).await.ok(), Some(None));
                cache.settled().await;
            }
        }
    });
}

async fn an_extended_generation_does_not_outlive_a_missed_invalidation<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    let cache = tagged(&rt, over(&nodes, 3));
    cache.insert(&1, &7).await.expect("`insert` should succeed");
    cache.insert_with_ttl(&1, &7, DAY).await.expect("`insert_with_ttl` should succeed");
    cache.settled().await;

    let away = &nodes[below(&rt, 3)];
    away.set_link(Link::Down);
    // This process exits before it could replay the write.
    let other = tagged(&rt, over(&nodes, 3));
    other.invalidate_tag("all").await.expect("two nodes should be a quorum");
    other.settled().await;
    drop(other);
    away.set_link(Link::Up);
    rt.sleep(20 * TTL).await;
    assert_eq!(cache.get(&1).await.ok(), Some(None));
}

async fn a_node_without_atomic_writes_gets_no_extension<R: Runtime>(rt: R) {
    let [node, ..] = three(&rt, ms(0));
    let cache =
        tagged(&rt, DistributedCache::builder().namespace("mtaio").node("basic", Basic(node)));
    cache.insert(&1, &7).await.expect("`insert` should succeed");
    cache.insert_with_ttl(&2, &7, DAY).await.expect("`insert_with_ttl` should succeed");
    assert_eq!(cache.stats().writes, 3, "expected two values and one generation");
}

/// A node without an atomic `insert_if`.
struct Basic<N>(N);

impl<N: CacheNode> CacheNode for Basic<N> {
    mtaio_test::non_atomic_insert_if!();

    fn get<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, Option<Vec<u8>>> {
        self.0.get(key)
    }

    fn insert<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        ttl: Option<Duration>,
    ) -> NodeFuture<'a, ()> {
        self.0.insert(key, value, ttl)
    }

    fn remove<'a>(&'a self, key: &'a [u8]) -> NodeFuture<'a, bool> {
        self.0.remove(key)
    }

    fn clear<'a>(&'a self, prefix: &'a [u8]) -> NodeFuture<'a, ()> {
        self.0.clear(prefix)
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.0.ping()
    }
}
