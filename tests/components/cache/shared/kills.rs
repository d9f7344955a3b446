//! One of three nodes is lost at any point: no acknowledged write is lost, no call fails, and the node is
//! repaired when it is back.

use mtaio::cache::{CacheNode, DistributedCache, Link};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Faults, Schedule, Sim};
use mtaio_test::{WORKER, done_or_dropped, first_seeds, ms, survives};

use crate::cache::shared::{Node, alone, below, over, three};

type Cache = DistributedCache<u32, u64>;

fn cache(rt: &Sim, nodes: &[Node]) -> Cache {
    over(nodes, 3).build(rt).expect("valid settings")
}

/// Writes and reads two keys in turn, and returns their last values.
async fn work(cache: &Cache) -> [u64; 2] {
    let mut last = [0; 2];
    for number in 1..=6_u64 {
        let key = (number % 2) as u32;
        cache.insert(&key, &number).await.expect("two nodes should be a quorum");
        last[key as usize] = number;
        let read = cache.get(&key).await.expect("two nodes should be a quorum");
        assert_eq!(read, Some(number), "an acknowledged write was lost");
    }
    last
}

#[test]
fn one_node_is_lost_at_any_point() {
    for link in [Link::Down, Link::Silent] {
        // Each node gets twelve calls of at most two steps; the last number means that it is never lost.
        for step in 0..25 {
            let explore = Explore::new().seeds(first_seeds(3)).schedule(Schedule::Random);
            Sim::explore(explore, |rt| async move {
                let nodes = three(&rt, ms(10));
                let lost = below(&rt, 3);
                nodes[lost].cut_after(step, link);
                let cache = cache(&rt, &nodes);
                let last = work(&cache).await;
                cache.settled().await;

                // The node is back, with its data or empty, and another one is lost.
                nodes[lost].set_link(Link::Up);
                if below(&rt, 2) == 0 {
                    nodes[lost].node().clear(b"").await.unwrap();
                }
                rt.sleep(ms(6_000)).await;
                for (key, value) in [0, 1].into_iter().zip(last) {
                    // A read repairs the nodes that it uses, so each pair of nodes is read.
                    for (away, node) in nodes.iter().enumerate() {
                        node.set_link(Link::Down);
                        let read = cache.get(&key).await.expect("two nodes should be a quorum");
                        assert_eq!(read, Some(value), "wrong value without node {away}");
                        cache.settled().await;
                        node.set_link(Link::Up);
                        rt.sleep(ms(6_000)).await;
                    }
                }
                for node in 0..3 {
                    let own = alone(&rt, &nodes, node);
                    for (key, value) in [0, 1].into_iter().zip(last) {
                        assert_eq!(
                            own.get(&key).await.ok(),
                            Some(Some(value)),
                            "wrong value on node {node}"
                        );
                    }
                }
            });
        }
    }
}

#[test]
fn two_nodes_are_lost() {
    Sim::explore(Explore::new().seeds(first_seeds(30)), |rt| async move {
        let nodes = three(&rt, ms(10));
        let cache = cache(&rt, &nodes);
        cache.insert(&1, &10).await.unwrap();
        cache.settled().await;
        let (up, link) = (below(&rt, 3), [Link::Down, Link::Silent][below(&rt, 2)]);
        (0..3).filter(|node| *node != up).for_each(|node| nodes[node].set_link(link));

        let begun = rt.now();
        let error = cache.get(&1).await.expect_err("one node should not be a quorum");
        assert!(error.to_string().starts_with("read: "), "{error}");
        assert!(mtaio::Retryable::is_retryable(&error));
        let error = cache.insert(&1, &11).await.expect_err("one node should not be a quorum");
        assert!(error.to_string().starts_with("insertion: "), "{error}");
        let error = cache.remove(&2).await.expect_err("one node should not be a quorum");
        assert!(error.to_string().starts_with("removal: "), "{error}");
        assert!(rt.now() - begun <= ms(4 * 100), "each call should end within its timeouts");
        cache.settled().await;

        nodes.iter().for_each(|node| node.set_link(Link::Up));
        rt.sleep(ms(6_000)).await;
        // An unacknowledged value may exist. Once read, it stays.
        let read = cache.get(&1).await.unwrap().unwrap();
        assert!(read == 10 || read == 11, "{read}");
        cache.settled().await;
        // Earlier failures may still open each breaker once.
        for _ in 0..2 {
            rt.sleep(ms(6_000)).await;
            let _ = cache.insert(&1, &11).await;
            cache.settled().await;
        }
        rt.sleep(ms(6_000)).await;
        cache.insert(&1, &12).await.unwrap();
        assert_eq!(cache.get(&1).await.ok(), Some(Some(12)));
        cache.settled().await;
    });
}

#[test]
fn a_lost_node_adds_latency_only_until_its_breaker_opens() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let cache = cache(&rt, &nodes);
        cache.insert(&1, &10).await.unwrap();
        cache.settled().await;
        let first = cache.nodes_of(&1).unwrap()[0].to_owned();
        let lost = crate::cache::shared::NAMES.iter().position(|name| *name == first).unwrap();
        nodes[lost].set_link(Link::Silent);
        let mut times = Vec::new();
        for _ in 0..20 {
            let begun = rt.now();
            assert_eq!(cache.get(&1).await.ok(), Some(Some(10)));
            times.push(rt.now() - begun);
        }
        // The breaker opens after four or five timeouts.
        let late = times.iter().filter(|time| **time >= ms(50)).count();
        assert!((1..=5).contains(&late), "{times:?}");
        assert!(times[late..].iter().all(|time| time.is_zero()), "{times:?}");
    });
}

#[test]
fn a_quorum_waits_only_for_its_slowest_member() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        for node in &nodes {
            let faults = mtaio::cache::NodeFaults::new().latency(ms(7), ms(7));
            node.set_faults(faults).unwrap();
        }
        let cache = cache(&rt, &nodes);
        for _ in 0..10 {
            let begun = rt.now();
            cache.insert(&1, &10).await.unwrap();
            assert_eq!(rt.now() - begun, ms(7));
            let begun = rt.now();
            assert_eq!(cache.get(&1).await.ok(), Some(Some(10)));
            assert_eq!(rt.now() - begun, ms(7), "two nodes should be queried concurrently");
            let begun = rt.now();
            assert_eq!(cache.get_many(&[1, 2, 1]).await.ok(), Some(vec![Some(10), None, Some(10)]));
            assert_eq!(rt.now() - begun, ms(7));
        }
        // Two calls for each read, three for each write.
        cache.settled().await;
        let calls = nodes.iter().map(|node| node.stats().calls).sum::<u64>();
        assert_eq!(calls, 10 * (3 + 2) + calls_of_many(&cache));
    });
}

/// The number of calls to read three keys at two nodes each, with one call to each node.
fn calls_of_many(cache: &Cache) -> u64 {
    let nodes_of = |key: u32| cache.nodes_of(&key).expect("valid key")[..2].to_vec();
    let mut asked = [nodes_of(1), nodes_of(2)].concat();
    asked.sort_unstable();
    asked.dedup();
    10 * asked.len() as u64
}

/// After a writer was dropped at any await, each key has a value that was written.
#[test]
fn a_dropped_writer_leaves_no_partial_write() {
    survives(|rt| async move {
        let nodes = three(&rt, ms(3));
        let cache = cache(&rt, &nodes);
        cache.insert(&1, &1).await.unwrap();
        let writer = rt.spawn_named(WORKER, {
            let cache = cache.clone();
            async move {
                for (key, value) in [(1, 2), (2, 20), (1, 3)] {
                    cache.insert(&key, &value).await.unwrap();
                }
                assert_eq!(cache.get(&1).await.ok(), Some(Some(3)));
            }
        });
        let reader = rt.spawn({
            let (rt, cache) = (rt.clone(), cache.clone());
            async move {
                for _ in 0..2 {
                    let read = cache.get(&1).await.unwrap().unwrap();
                    assert!((1..4).contains(&read), "{read}");
                    let other = cache.get(&2).await.unwrap();
                    assert!(other.is_none_or(|other| other == 20), "{other:?}");
                    rt.yield_now().await;
                }
            }
        });
        let is_done = done_or_dropped(writer.await).is_some();
        reader.await.unwrap();
        if is_done {
            assert_eq!(cache.get(&1).await.ok(), Some(Some(3)));
            assert_eq!(cache.get(&2).await.ok(), Some(Some(20)));
        }
        cache.settled().await;
        let stats = cache.node_stats();
        assert!(stats.iter().all(|node| node.calls.in_use == 0), "{stats:?}");
    });
}

/// With jumping clocks, failing and silent nodes: the only writer of a key reads its last acknowledged
/// value, or a later one.
#[test]
fn acknowledged_writes_are_read() {
    const HARSH: Faults = Faults::new().late_timers(ms(3)).wall_clock_jumps(ms(60_000));
    let limited = || Explore::new().max_polls(200_000);
    for explore in [
        limited().seeds(first_seeds(60)).faults(HARSH),
        limited().seeds(first_seeds(60)).schedule(Schedule::Pct(3)).faults(HARSH),
    ] {
        Sim::explore(explore, |rt| async move {
            let nodes = three(&rt, ms(8));
            let faulty = &nodes[below(&rt, 3)];
            let faults = mtaio::cache::NodeFaults::new().latency(ms(0), ms(8));
            let faults = faults.errors(0.2).lost_requests(0.1).lost_replies(0.2);
            faulty.set_faults(faults).unwrap();
            let cache = cache(&rt, &nodes);
            let writers: Vec<_> = (0..3)
                .map(|key| {
                    let (rt, cache) = (rt.clone(), cache.clone());
                    rt.clone().spawn(async move {
                        let mut acknowledged = None;
                        for number in 0..6 {
                            if below(&rt, 4) == 0 {
                                cache.remove(&key).await.expect("two nodes should be a quorum");
                                acknowledged = None;
                            } else {
                                cache
                                    .insert(&key, &number)
                                    .await
                                    .expect("two nodes should be a quorum");
                                acknowledged = Some(number);
                            }
                            let read = cache.get(&key).await.expect("two nodes should be a quorum");
                            assert_eq!(read, acknowledged, "key {key}");
                        }
                        (key, acknowledged)
                    })
                })
                .collect();
            let mut last = Vec::new();
            for writer in writers {
                last.push(writer.await.unwrap());
            }
            cache.settled().await;
            for (key, value) in last {
                assert_eq!(cache.get(&key).await.ok(), Some(value), "key {key}");
            }
            cache.settled().await;
        });
    }
}
