//! What replicas keep through failed updates, rolling restarts, overflows and deploys.

use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, FaultNode, Link, MemoryNode, NodeFaults};
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::cache::shared::replays::{HOUR, REPLAY, SECOND, builder, cache};
use crate::cache::shared::skewed::ahead_by;
use crate::cache::shared::{NAMES, Node, three};

async fn store(cache: &DistributedCache<u32, u64>, keys: &[u32], value: u64) -> bool {
    cache.insert_many(keys.iter().map(|key| (key, &value))).await.is_ok()
}

/// How many of the keys have a value.
async fn found(cache: &DistributedCache<u32, u64>, keys: &[u32]) -> usize {
    let values = cache.get_many(keys).await.expect("`get_many` should succeed");
    cache.settled().await;
    values.into_iter().flatten().count()
}

#[test]
fn sessions_survive_an_update_that_reaches_neither_node() {
    for (link, reads_early) in [(Link::Down, false), (Link::Down, true), (Link::Silent, true)] {
        Sim::run(0, |rt| async move {
            let nodes = &three(&rt, ms(2))[..2];
            let [writer, other] = [(); 2].map(|()| cache(&rt, nodes));
            let keys: Vec<u32> = (2..102).collect();
            assert!(store(&writer, &keys, 7).await);

            nodes.iter().for_each(|node| node.set_link(link));
            assert!(!store(&writer, &keys, 8).await);
            rt.sleep(ms(2_200)).await;
            nodes.iter().for_each(|node| node.set_link(Link::Up));
            other.remove(&2).await.unwrap();
            if reads_early {
                assert_eq!(found(&writer, &keys).await, 99);
            }

            rt.sleep(REPLAY).await;
            for node in 0..2 {
                let held = cache(&rt, &nodes[node..=node]).get_many(&keys).await.unwrap();
                assert_eq!(held[0], None, "the later removal should win");
                assert_eq!(held[1..], [Some(8); 99], "the failed update should have landed");
            }
        });
    }
}

#[test]
fn a_missed_value_does_not_undo_a_removal_whose_clock_is_behind() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..2];
        let [writer, remover] = [cache(&ahead_by(&rt, 2), nodes), cache(&rt, nodes)];
        nodes[0].set_link(Link::Down);
        writer.insert(&0, &7).await.unwrap();
        rt.sleep(ms(500)).await;
        remover.remove(&0).await.unwrap();

        nodes[0].set_link(Link::Up);
        for cache in [&writer, &remover] {
            assert_eq!(found(cache, &[0, 2]).await, 0);
            rt.sleep(REPLAY).await;
        }
    });
}

/// Restarts each node in turn, and creates 120 sessions while the first is down. Returns the fewest
/// that another instance finds at the end of any node's downtime, or afterwards.
fn sessions_in_a_rolling_restart(count: usize, gap: Duration, loses_data: bool) -> usize {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(2))[..count];
        let writer = cache(&rt, nodes);
        let keys: Vec<u32> = (2..122).collect();

        let mut fewest = keys.len();
        for (number, node) in nodes.iter().enumerate() {
            node.set_link(Link::Down);
            if number == 0 {
                assert!(store(&writer, &keys, 7).await);
            }
            rt.sleep(ms(20_500)).await;
            fewest = fewest.min(found(&cache(&rt, nodes), &keys).await);

            if loses_data {
                node.node().clear(b"").await.expect("`clear` should succeed");
            }
            node.set_link(Link::Up);
            rt.sleep(gap).await;
        }
        rt.sleep(REPLAY).await;
        fewest.min(found(&cache(&rt, nodes), &keys).await)
    })
}

#[test]
fn two_nodes_keep_new_sessions_if_their_restarts_are_ten_seconds_apart() {
    for loses_data in [false, true] {
        assert_eq!(sessions_in_a_rolling_restart(2, 10 * SECOND, loses_data), 120);
        assert_eq!(sessions_in_a_rolling_restart(2, Duration::ZERO, loses_data), 0);
    }
}

#[test]
fn three_replicas_need_no_gap_between_restarts() {
    assert_eq!(sessions_in_a_rolling_restart(3, Duration::ZERO, false), 120);
}

#[test]
fn a_tombstone_covers_an_outage_followed_by_a_deploy() {
    // The remover never sees the value, so one of its two settings has to cover the value's TTL.
    for (default_ttl, keep_removals) in [(HOUR, 60 * SECOND), (60 * SECOND, HOUR)] {
        Sim::run(0, |rt| async move {
            let nodes = three(&rt, ms(0));
            let settings = || builder(&nodes).default_ttl(default_ttl).keep_removals(keep_removals);
            let build = || settings().build(&rt).unwrap();
            let writer = build();
            writer.insert_with_ttl(&0, &7, HOUR).await.unwrap();
            writer.settled().await;

            let remover = build();
            nodes[0].set_link(Link::Down);
            remover.remove(&0).await.unwrap();
            drop(remover);

            rt.sleep(600 * SECOND).await;
            nodes[0].set_link(Link::Up);
            nodes[1].set_link(Link::Down);
            let reader = build();
            assert_eq!(reader.get(&0).await.unwrap(), None);
            reader.settled().await;
        });
    }
}

fn large_nodes(rt: &Sim) -> [Node; 2] {
    [(); 2].map(|()| {
        let memory = MemoryNode::new(rt, 64 << 20).expect("valid settings");
        FaultNode::new(rt, memory, NodeFaults::new()).expect("valid settings")
    })
}

/// Its values have no TTL, so they outlive their tombstones.
fn texts(rt: &Sim, nodes: &[Node]) -> DistributedCache<String, String> {
    let builder = DistributedCache::<String, String>::builder().namespace("mtaio");
    let mut builder = builder.default_ttl(None).keep_removals(60 * SECOND);
    for (node, name) in nodes.iter().zip(NAMES) {
        builder = builder.node(name, node.clone());
    }
    let builder = if nodes.len() == 2 { builder.high_availability() } else { builder };
    builder.build(rt).expect("valid settings")
}

#[test]
fn an_overflow_of_values_keeps_the_pending_removals_and_later_values() {
    Sim::run(0, |rt| async move {
        let nodes = large_nodes(&rt);
        let [writer, reader] = [(); 2].map(|()| texts(&rt, &nodes));
        let keys = ["deleted", "later"].map(str::to_owned);
        let value = "7".to_owned();
        writer.insert(&keys[0], &value).await.unwrap();

        nodes[0].set_link(Link::Down);
        writer.remove(&keys[0]).await.unwrap();
        let mut names = (0..).map(|number| format!("reinserted-{number}"));
        let reinserted = names.find(|key| writer.nodes_of(key).unwrap()[0] == NAMES[0]).unwrap();
        writer.remove(&reinserted).await.unwrap();
        writer.insert(&reinserted, &value).await.unwrap();
        let large = "0".repeat(1 << 20);
        for number in 0..16 {
            writer.insert(&number.to_string(), &large).await.unwrap();
        }
        writer.insert(&keys[1], &value).await.unwrap();

        // The tombstone expires, and a read copies the old value to node 1 before the next replay.
        rt.sleep(ms(100_500)).await;
        nodes[0].set_link(Link::Up);
        assert!(reader.get_many(&keys).await.unwrap()[0].is_some());

        rt.sleep(REPLAY).await;
        for node in 0..2 {
            let held = texts(&rt, &nodes[node..=node]).get_many(&keys).await.unwrap();
            assert_eq!(held, [None, Some(value.clone())], "{node}");
        }
        assert!(texts(&rt, &nodes[1..]).get(&"0".into()).await.unwrap().is_some());
        assert_eq!(reader.get(&reinserted).await.unwrap(), Some(value));
        reader.settled().await;
    });
}
