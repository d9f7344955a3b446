//! With replication, a tombstone outlives the value that it hides.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCacheBuilder, Link, NodeError, NodeFaults};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{ms, poll_once};

use crate::cache::shared::picky::Picky;
use crate::cache::shared::replays::{REPLAY, builder};
use crate::cache::shared::{Node, over, three};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

fn sessions(nodes: &[Node], replicas: usize) -> DistributedCacheBuilder<u32, u64> {
    over(nodes, replicas).namespace("sessions")
}

/// Three nodes with 30 sessions, and their ids.
async fn logged_in(rt: &impl Runtime, ttl: Option<Duration>) -> ([Node; 3], Vec<u32>) {
    let nodes = three(rt, ms(2));
    let writer = sessions(&nodes, 3).build(rt).expect("valid settings");
    let ids = Vec::from_iter(0..30);
    for id in &ids {
        writer.insert_with_ttl(id, &1, ttl).await.expect("all nodes are up");
    }
    writer.settled().await;
    (nodes, ids)
}

/// How many sessions a new process finds once all nodes are up.
async fn returned(rt: &impl Runtime, nodes: &[Node]) -> u64 {
    nodes.iter().for_each(|node| node.set_link(Link::Up));
    let reader = sessions(nodes, 3).build(rt).expect("valid settings");
    let mut returned = 0;
    for id in 0..30 {
        returned += reader.get(&id).await.expect("all nodes are up").unwrap_or(0);
    }
    reader.settled().await;
    returned
}

async fn a_removal_holds_after_its_replay_is_lost<R: Runtime>(rt: R) {
    // The sessions' TTL, and when they are read again.
    for (ttl, later) in [(Some(5 * MINUTE), 4 * MINUTE), (Some(DAY), DAY - MINUTE), (None, 9 * DAY)]
    {
        // A second process must not shorten the tombstones of the first.
        for removers in 1..=2 {
            let (nodes, ids) = logged_in(&rt, ttl).await;
            nodes[0].set_link(Link::Down);
            for _ in 0..removers {
                let remover = sessions(&nodes, 3).build(&rt).expect("valid settings");
                remover.remove_many(&ids).await.expect("two nodes are up");
                remover.settled().await;
            }

            rt.sleep(later).await;
            assert_eq!(returned(&rt, &nodes).await, 0, "{removers} removers, TTL {ttl:?}");
        }
    }
}

async fn a_replayed_tombstone_outlives_the_value_that_it_replaces<R: Runtime>(rt: R) {
    for (is_dropped, reads_early) in [(false, false), (true, false), (true, true)] {
        let (nodes, ids) = logged_in(&rt, Some(DAY)).await;
        let remover = sessions(&nodes, 3).build(&rt).expect("valid settings");
        nodes.iter().for_each(|node| node.set_link(Link::Silent));
        if is_dropped {
            assert!(poll_once(&mut Box::pin(remover.remove_many(&ids))).await.is_pending());
        } else {
            remover.remove_many(&ids).await.expect_err("all nodes are down");
        }

        nodes[1..].iter().for_each(|node| node.set_link(Link::Up));
        if reads_early {
            assert_eq!(remover.get_many(&ids).await.ok(), Some(vec![None; 30]));
        }
        rt.sleep(REPLAY).await;
        drop(remover);

        rt.sleep(DAY / 2).await;
        assert_eq!(returned(&rt, &nodes).await, 0, "{is_dropped}, {reads_early}");
    }
}

async fn a_silent_node_does_not_delay_a_removal<R: Runtime>(rt: R) {
    for away in 0..3 {
        let (nodes, ids) = logged_in(&rt, Some(DAY)).await;
        let remover = sessions(&nodes, 3).node_timeout(MINUTE).build(&rt).expect("valid settings");
        nodes[away].set_link(Link::Silent);
        let begun = rt.now();
        for id in &ids {
            remover.remove(id).await.expect("two nodes are up");
        }
        assert!(rt.now() - begun < MINUTE);
        remover.settled().await;
        drop(remover);

        rt.sleep(DAY / 2).await;
        assert_eq!(returned(&rt, &nodes).await, 0, "{away}");
    }
}

async fn one_long_lived_value_does_not_prolong_other_tombstones<R: Runtime>(rt: R) {
    let (nodes, _) = logged_in(&rt, None).await;
    let remover = sessions(&nodes, 3).build(&rt).expect("valid settings");
    for id in [0, 77, 77, 77] {
        remover.remove(&id).await.expect("all nodes are up");
    }

    rt.sleep(6 * MINUTE + ms(2_000)).await;
    assert_eq!(nodes[0].get(b"sessions:v1:77").await.ok(), Some(None));
}

async fn a_tombstone_expires_once_it_has_nothing_to_hide<R: Runtime>(rt: R) {
    for (replicas, lifetime) in [(1, MINUTE), (3, 6 * MINUTE)] {
        let nodes = three(&rt, Duration::ZERO);
        let cache = sessions(&nodes[..replicas], replicas).build(&rt).expect("valid settings");
        cache.remove(&7).await.expect("all nodes are up");

        for (wait, is_kept) in [(lifetime - ms(2_000), true), (ms(4_000), false)] {
            rt.sleep(wait).await;
            let stored = nodes[0].get(b"sessions:v1:7").await.expect("the node is up");
            assert_eq!(stored.is_some(), is_kept, "with {replicas} replicas");
        }
    }
}

mtaio_test::in_virtual_time!(
    seeds = 10;
    a_removal_holds_after_its_replay_is_lost,
    a_replayed_tombstone_outlives_the_value_that_it_replaces,
    #[ignore = "slow"]
    a_silent_node_does_not_delay_a_removal,
    one_long_lived_value_does_not_prolong_other_tombstones,
    a_tombstone_expires_once_it_has_nothing_to_hide,
);

#[test]
fn only_replicas_without_keep_removals_cost_a_second_round_trip() {
    for (replicas, keeps, round_trips) in [(1, false, 1), (3, true, 1), (3, false, 2)] {
        Sim::run(0, async |rt| {
            let nodes = three(&rt, Duration::ZERO);
            for node in &nodes {
                node.set_faults(NodeFaults::new().latency(ms(10), ms(10))).unwrap();
            }
            let mut builder = sessions(&nodes, replicas);
            if keeps {
                builder = builder.keep_removals(DAY);
            }
            let remover = builder.build(&rt).unwrap();

            let begun = rt.now();
            remover.remove_many(&[1, 2, 3]).await.unwrap();
            assert_eq!(rt.now() - begun, round_trips * ms(10), "{replicas}, {keeps}");
            remover.settled().await;
        });
    }
}

#[test]
fn a_failing_read_neither_fails_a_removal_nor_opens_a_breaker() {
    Sim::run(0, async |rt| {
        let nodes = [(); 3].map(|()| Picky {
            unreadable: Some((b"mtaio:v1:3", || NodeError::unavailable("shard"))),
            ..Picky::new(&rt)[0].clone()
        });
        let remover = builder(&nodes).build(&rt).unwrap();
        for _ in 0..30 {
            remover.remove(&3).await.unwrap();
        }
        remover.settled().await;
        assert_eq!(remover.stats().unreachable, 0);
    });
}

#[test]
fn a_hanging_read_leaves_a_removal_half_of_its_deadline() {
    Sim::run(0, async |rt| {
        let nodes = three(&rt, Duration::ZERO);
        let remover = builder(&nodes).build(&rt).unwrap();
        nodes.iter().for_each(|node| node.set_link(Link::Silent));
        let recovery = async {
            rt.sleep(ms(10)).await;
            nodes.iter().for_each(|node| node.set_link(Link::Up));
        };

        let removal = Deadline::after(&rt, ms(100)).run(&rt, remover.remove(&3));
        let (removed, ()) = futures::join!(removal, recovery);
        removed.unwrap().unwrap();
        rt.sleep(REPLAY).await;
    });
}

#[test]
fn replicas_without_a_ttl_require_keep_removals() {
    Sim::run(0, async |rt| {
        let nodes = three(&rt, Duration::ZERO);
        let forever = |replicas| sessions(&nodes, replicas).default_ttl(None);
        let error = forever(3).build(&rt).expect_err("`keep_removals` should be required");
        assert_eq!(error.field(), "keep_removals");
        assert!(forever(3).keep_removals(MINUTE).build(&rt).is_ok());
        assert!(forever(1).build(&rt).is_ok());
    });
}
