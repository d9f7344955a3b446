//! Two nodes, one of which may be down, and the values that it has missed.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCache, Link, NodeFuture};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, on_every_runtime};

use crate::cache::shared::{Node, over, three};

const KEYS: u32 = 20;

/// How long a node takes to catch up on what it missed.
const BACK: Duration = Duration::from_secs(3);

fn cache<R: Runtime>(rt: &R, nodes: &[Node]) -> DistributedCache<u32, u64> {
    let cache = over(&nodes[..2], 1).high_availability();
    // The breaker from `over` stays open for longer than the default one.
    let breaker = mtaio::policy::BreakerSettings {
        window: 20,
        min_calls: Some(5),
        open_for: Duration::from_secs(1),
        probes: 1,
        ..Default::default()
    };
    let cache = cache.node_breaker(breaker);
    cache.build(rt).expect("valid settings")
}

on_every_runtime!(seeds = 10; everything_works_with_either_node);

async fn everything_works_with_either_node<R: Runtime>(rt: R) {
    for away in 0..2 {
        let nodes = three(&rt, ms(1));
        let cache = cache(&rt, &nodes);
        for key in 0..KEYS {
            cache.insert(&key, &1).await.expect("`insert` should succeed");
            assert_eq!(
                cache.get(&key).await.ok(),
                Some(Some(1)),
                "the next read should find the value"
            );
        }
        nodes[away].set_link(Link::Down);
        for key in 0..KEYS {
            assert_eq!(cache.get(&key).await.ok(), Some(Some(1)));
            cache.insert(&key, &2).await.expect("one node should be enough");
            assert_eq!(cache.get(&key).await.ok(), Some(Some(2)));
        }
        let keys: Vec<u32> = (0..KEYS).collect();
        assert_eq!(cache.get_many(&keys).await.ok(), Some(vec![Some(2); KEYS as usize]));
    }
}

#[test]
fn no_replaced_value_is_served_for_long() {
    Sim::explore(Explore::new().seeds(0..20), |rt| async move {
        for away in 0..2 {
            let nodes = three(&rt, ms(1));
            let (cache, other) = (cache(&rt, &nodes), cache(&rt, &nodes));
            for key in 0..KEYS {
                cache.insert_with_ttl(&key, &1, None).await.unwrap();
            }
            nodes[away].set_link(Link::Down);
            for key in 0..KEYS {
                match key % 3 {
                    0 => cache.remove(&key).await.expect("one node should be enough"),
                    1 => cache
                        .insert_with_ttl(&key, &2, None)
                        .await
                        .expect("one node should be enough"),
                    _ => {}
                }
            }
            // Longer than tombstones are kept.
            rt.sleep(Duration::from_secs(100)).await;
            nodes[away].set_link(Link::Up);
            rt.sleep(BACK).await;
            // Even if the other node is down now.
            for down in [None, Some(1 - away)] {
                down.into_iter().for_each(|node| nodes[node].set_link(Link::Down));
                for key in 0..KEYS {
                    let expected = [None, Some(2), Some(1)][key as usize % 3];
                    assert_eq!(other.get(&key).await.ok(), Some(expected), "{key}");
                }
            }
        }
    });
}

/// A node that has missed a `clear` is emptied when it is back.
#[test]
fn a_clear_needs_one_node() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = cache(&rt, &nodes);
        for key in 0..KEYS {
            cache.insert(&key, &1).await.unwrap();
        }
        nodes[0].set_link(Link::Down);
        cache.clear().await.expect("one node should be enough");
        cache.insert(&0, &2).await.expect("one node should be enough");
        nodes[0].set_link(Link::Up);
        rt.sleep(BACK).await;
        for key in 0..KEYS {
            assert_eq!(cache.get(&key).await.ok(), Some((key == 0).then_some(2)));
        }
        nodes.iter().for_each(|node| node.set_link(Link::Down));
        cache.clear().await.unwrap_err();
    });
}

/// A node that lost its memory costs no load: the other one has the values.
#[test]
fn a_node_that_comes_back_empty_is_filled() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = cache(&rt, &nodes);
        for key in 0..KEYS {
            cache.insert(&key, &1).await.unwrap();
        }
        for node in &nodes[..2] {
            node.node().clear(b"").await.unwrap();
            for key in 0..KEYS {
                assert_eq!(cache.get(&key).await.ok(), Some(Some(1)));
            }
            // A node that is not a key's first choice is only filled by batch reads.
            let keys: Vec<u32> = (0..KEYS).collect();
            cache.get_many(&keys).await.unwrap();
            cache.settled().await;
        }
    });
}

/// If it has missed more writes than are tracked, it starts from scratch.
#[test]
fn a_node_that_missed_too_much_is_emptied() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let builder = DistributedCache::<u32, Vec<u8>>::builder().namespace("mtaio");
        let builder = builder.node("ada", nodes[0].clone()).node("bob", nodes[1].clone());
        let cache = builder.high_availability().build(&rt).unwrap();
        cache.insert(&0, &vec![1]).await.unwrap();
        nodes[0].set_link(Link::Down);
        cache.insert(&0, &vec![2]).await.expect("one node should be enough");
        for key in 1..40 {
            // The other node has no room for all of them.
            cache.insert(&key, &vec![0; 500_000]).await.expect("one node should be enough");
        }
        nodes[0].set_link(Link::Up);
        rt.sleep(BACK).await;
        let first = DistributedCache::<u32, Vec<u8>>::builder()
            .namespace("mtaio")
            .node("ada", nodes[0].clone());
        let first = first.build(&rt).unwrap().get(&0).await;
        assert_ne!(first.ok(), Some(Some(vec![1])), "the old value should be replaced");
    });
}

/// The key of `at` in the namespace `mtaio`.
fn name(at: u32) -> Vec<u8> {
    format!("mtaio:v1:{at}").into_bytes()
}

/// A write that a node has missed is older than a later `clear`, by whichever process.
#[test]
fn nothing_is_handed_over_after_a_clear() {
    for (is_back, clearing) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
        Sim::run(0, |rt| async move {
            let nodes = three(&rt, ms(0));
            let caches = [cache(&rt, &nodes), cache(&rt, &nodes)];
            nodes[0].set_link(Link::Down);
            caches[0].insert_with_ttl(&1, &7, None).await.expect("one node should be enough");
            if is_back {
                nodes[0].set_link(Link::Up);
            }
            // So the other process is the first to reach the node.
            rt.sleep(ms(500)).await;
            caches[clearing].clear().await.expect("one node should be enough");
            rt.sleep(ms(700)).await;
            nodes[0].set_link(Link::Up);
            for _ in 0..5 {
                rt.sleep(ms(700)).await;
                let left = nodes[0].get(&name(1)).await;
                assert_eq!(left.ok(), Some(None), "{is_back}, {clearing}");
            }
        });
    }
}

/// A node whose `clear` is slow, because it has many keys.
struct Large<R: Runtime>(Node, R);

impl<R: Runtime> CacheNode for Large<R> {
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
        Box::pin(async move {
            self.0.clear(prefix).await?;
            self.1.sleep(Duration::from_secs(3)).await;
            self.0.clear(prefix).await
        })
    }

    fn ping(&self) -> NodeFuture<'_, ()> {
        self.0.ping()
    }
}

#[test]
fn a_large_node_is_emptied_once() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = DistributedCache::<u32, u64>::builder().namespace("mtaio").high_availability();
        let cache = cache.node("ada", Large(nodes[0].clone(), rt.clone()));
        let cache = cache.node("bob", nodes[1].clone()).build(&rt);
        let cache = cache.unwrap();
        cache.insert(&1, &1).await.unwrap();
        nodes[0].set_link(Link::Down);
        cache.clear().await.expect("one node should be enough");
        // Changes that it misses after the `clear` are still remembered.
        cache.insert_with_ttl(&2, &2, None).await.expect("one node should be enough");
        nodes[0].set_link(Link::Up);
        rt.sleep(Duration::from_secs(30)).await;
        cache.insert_with_ttl(&3, &3, None).await.unwrap();
        rt.sleep(Duration::from_secs(30)).await;
        for (key, is_there) in [(1, false), (2, true), (3, true)] {
            let left = nodes[0].get(&name(key)).await.unwrap();
            assert_eq!(left.is_some(), is_there, "{key}");
        }
    });
}

/// The other node has the value, whether many keys are read or one.
#[test]
fn a_damaged_copy_is_ignored() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = cache(&rt, &nodes);
        for node in &nodes[..2] {
            for key in 0..KEYS {
                cache.insert(&key, &1).await.unwrap();
                node.insert(&name(key), b"damaged", None).await.unwrap();
            }
            let keys: Vec<u32> = (0..KEYS).collect();
            assert_eq!(cache.get_many(&keys).await.ok(), Some(vec![Some(1); KEYS as usize]));
            cache.settled().await;
        }
    });
}
