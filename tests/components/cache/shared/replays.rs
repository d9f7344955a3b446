//! Removals that a node has missed are replayed, and the replays end.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio::cache::{
    CacheNode, DistributedCache, DistributedCacheBuilder, LayeredCache, Link, NodeError, NodeFaults,
};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_runtime::TaskName;
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, in_virtual_time, ms, on_every_real_runtime, poll_once};

use crate::cache::shared::picky::{DENIED, FULL, Picky, READ_ONLY, ReadError};
use crate::cache::shared::{NAMES, alone, three};

pub const SECOND: Duration = Duration::from_secs(1);
pub const HOUR: Duration = Duration::from_hours(1);

/// How long a node takes to get what it has missed.
pub const REPLAY: Duration = Duration::from_secs(5);

/// A cache with the guide's TTL, in which only key 1 has a tag.
pub fn builder<N: CacheNode + Clone>(nodes: &[N]) -> DistributedCacheBuilder<u32, u64> {
    let builder = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .replication(nodes.len())
        .default_ttl(HOUR);
    let builder = builder.tags_of(|key, _| (*key == 1).then_some("one"));
    nodes.iter().zip(NAMES).fold(builder, |builder, (node, name)| builder.node(name, node.clone()))
}

pub fn cache<N: CacheNode + Clone>(rt: &impl Runtime, nodes: &[N]) -> DistributedCache<u32, u64> {
    builder(nodes).build(rt).expect("valid settings")
}

pub async fn fill(cache: &DistributedCache<u32, u64>) {
    cache.insert_many([(&0, &7), (&1, &7), (&2, &7)]).await.expect("`insert` should succeed");
    cache.settled().await;
}

pub async fn values(cache: &DistributedCache<u32, u64>) -> Vec<Option<u64>> {
    cache.get_many(&[0, 1, 2]).await.expect("`get_many` should succeed")
}

on_every_real_runtime!(a_failed_removal_is_replayed_in_real_time);

async fn a_failed_removal_is_replayed_in_real_time<R: Runtime>(rt: R) {
    let nodes = &three(&rt, ms(0))[..1];
    let build = || builder(nodes).node_timeout(HOUR).build(&rt).expect("valid settings");
    let [remover, reader] = [build(), build()];
    fill(&remover).await;

    nodes[0].set_link(Link::Down);
    remover.remove(&0).await.expect_err("should fail during the outage");
    nodes[0].set_link(Link::Up);
    while values(&reader).await != [None, Some(7), Some(7)] {
        rt.sleep(ms(20)).await;
    }
}

in_virtual_time!(
    seeds = 10;
    failed_invalidations_are_replayed,
    a_replay_spares_later_writes,
    a_deleted_row_stays_deleted_after_its_record_of_absence,
    an_old_value_that_has_spread_is_removed_from_all_replicas,
    a_full_node_loses_removed_values,
);

async fn failed_invalidations_are_replayed<R: Runtime>(rt: R) {
    for count in 1..=3 {
        for (link, outage) in [(Link::Down, 2), (Link::Silent, 2), (Link::Down, 200)] {
            let nodes = &three(&rt, ms(2))[..count];
            let [remover, reader] = [(); 2].map(|()| cache(&rt, nodes));
            fill(&remover).await;

            nodes.iter().for_each(|node| node.set_link(link));
            remover.remove(&0).await.expect_err("should fail during the outage");
            remover.invalidate_tag("one").await.expect_err("should fail during the outage");
            rt.sleep(outage * SECOND).await;
            nodes.iter().for_each(|node| node.set_link(Link::Up));
            assert_eq!(values(&remover).await, [None, None, Some(7)], "the remover should know");

            rt.sleep(REPLAY).await;
            assert_eq!(values(&reader).await, [None, None, Some(7)], "{count}, {link:?}");
            reader.settled().await;
        }
    }
}

async fn a_replay_spares_later_writes<R: Runtime>(rt: R) {
    let nodes = &three(&rt, ms(0))[..1];
    let [remover, writer] = [(); 2].map(|()| cache(&rt, nodes));
    nodes[0].set_link(Link::Down);
    remover.remove(&0).await.expect_err("should fail during the outage");
    nodes[0].set_link(Link::Up);

    rt.sleep(ms(10)).await;
    fill(&writer).await;
    rt.sleep(REPLAY).await;
    assert_eq!(values(&writer).await, [Some(7); 3]);
}

async fn a_deleted_row_stays_deleted_after_its_record_of_absence<R: Runtime>(rt: R) {
    for away in 0..3 {
        let nodes = three(&rt, ms(2));
        let [remover, reader] = [(); 2].map(|()| cache(&rt, &nodes));
        let near = LayeredCache::builder(&reader)
            .local_ttl(Duration::from_mins(1))
            .build()
            .expect("valid settings");
        let read = async || near.get_or_load(&0, async || Ok::<_, ()>(None)).await.ok();
        fill(&remover).await;

        nodes[away].set_link(Link::Down);
        remover.remove(&0).await.expect("two nodes should be a quorum");
        assert_eq!(read().await, Some(None));
        rt.sleep(10 * SECOND).await;
        nodes[away].set_link(Link::Up);

        rt.sleep(REPLAY).await;
        nodes[(away + 1) % 3].set_link(Link::Down);
        assert_eq!(read().await, Some(None), "{away}");
        reader.settled().await;
    }
}

async fn an_old_value_that_has_spread_is_removed_from_all_replicas<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(0));
    // Only a value without a TTL outlives its tombstone.
    let forever = || builder(&nodes).default_ttl(None).keep_removals(60 * SECOND);
    let [remover, reader] = [(); 2].map(|()| forever().build(&rt).expect("valid settings"));
    fill(&remover).await;
    nodes[0].set_link(Link::Down);
    remover.remove(&0).await.expect("two nodes should be a quorum");

    // The tombstones expire, and a read repairs node 1 from node 0 before the next replay.
    rt.sleep(ms(100_500)).await;
    nodes[0].set_link(Link::Up);
    nodes[2].set_link(Link::Down);
    assert_eq!(reader.get(&0).await.ok(), Some(Some(7)));
    reader.settled().await;
    nodes[2].set_link(Link::Up);

    rt.sleep(REPLAY).await;
    for node in 0..3 {
        assert_eq!(alone(&rt, &nodes, node).get(&0).await.ok(), Some(None), "{node}");
    }
}

async fn a_full_node_loses_removed_values<R: Runtime>(rt: R) {
    let nodes = Picky::new(&rt);
    let [remover, reader] = [(); 2].map(|()| cache(&rt, &nodes));
    fill(&remover).await;
    nodes[0].reject(FULL);

    remover.remove(&0).await.expect_err("a full node should reject the tombstone");
    remover.invalidate_tag("one").await.expect_err("a full node should reject the generation");
    rt.sleep(REPLAY).await;
    assert_eq!(values(&reader).await, [None, None, Some(7)]);

    rt.sleep(65 * SECOND).await;
    assert_eq!(nodes[0].calls_within(&rt, 10 * SECOND).await, 0, "the replays should have ended");
    remover.clear().await.expect_err("a full node should reject the marker");
    assert_eq!(values(&reader).await, [None; 3]);
}

#[test]
fn a_removal_is_replayed_wherever_its_caller_is_dropped() {
    let keys: Vec<u32> = (0..10).collect();
    for (count, has_deadline) in [(1, false), (2, false), (3, false), (1, true), (3, true)] {
        for patience in 0..25 {
            let keys = &keys;
            Sim::run(patience, |rt| async move {
                let nodes = &three(&rt, ms(10))[..count];
                let reader = cache(&rt, nodes);
                let remover = builder(nodes).node_calls(3).build(&rt).unwrap();
                let remover = LayeredCache::builder(&remover)
                    .local_ttl(Duration::from_mins(1))
                    .build()
                    .unwrap();
                reader.insert_many(keys.iter().map(|key| (key, &7))).await.unwrap();
                reader.settled().await;

                {
                    let mut removal = pin!(async {
                        futures::join!(
                            remover.remove_many(&keys[2..]),
                            remover.invalidate_tag("one")
                        )
                    });
                    if has_deadline {
                        drop(timeout(&rt, ms(patience + 1), removal).await);
                    } else if poll_once(&mut removal).await.is_pending() {
                        futures::future::select(removal, pin!(rt.sleep(ms(patience)))).await;
                    }
                }
                rt.sleep(REPLAY).await;
                let left = reader.get_many(keys).await.unwrap();
                assert_eq!(left.into_iter().flatten().count(), 1, "only key 0 should be left");
                reader.settled().await;
            });
        }
    }
}

#[test]
fn keys_that_a_node_has_confirmed_are_not_replayed() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let remover = builder(nodes).node_calls(2).build(&rt).unwrap();
        nodes[0].cut_after(2, Link::Silent);
        timeout(&rt, ms(10), remover.remove_many(&[0, 1, 2, 3, 4])).await.ok();

        nodes[0].set_link(Link::Up);
        remover.remove(&4).await.unwrap();
        nodes[0].node().clear(b"").await.unwrap();
        rt.sleep(REPLAY).await;
        assert_eq!(remover.stats().repairs, 2, "only keys 2 and 3 should be replayed");
    });
}

#[test]
fn replays_back_off_open_no_breaker_and_have_no_time_limit() {
    for is_down in [true, false] {
        Sim::run(0, |rt| async move {
            let nodes = Picky::new(&rt);
            let remover = builder(&nodes).default_ttl(100 * SECOND).build(&rt).unwrap();
            remover.insert_with_ttl(&0, &7, 600 * SECOND).await.unwrap();
            nodes[0].reject(READ_ONLY);
            nodes[0].node.set_link(if is_down { Link::Down } else { Link::Up });
            remover.remove(&0).await.unwrap_err();
            let breaker = remover.node_stats()[0].breaker;

            rt.sleep(ms(510_500)).await;
            let calls = nodes[0].calls_within(&rt, 90 * SECOND).await;
            assert_eq!(calls, if is_down { 30 } else { 60 }, "there should be a round every 3 s");
            assert_eq!(remover.node_stats()[0].breaker, breaker);

            rt.sleep(HOUR).await;
            assert_eq!(remover.stats().removals_pending, 1);
        });
    }
}

/// The simulation keeps the cache past its end, so it would report a task that is still running.
#[test]
fn a_permanent_rejection_ends_the_replay() {
    Sim::run(0, |rt| async move {
        let nodes = Picky::new(&rt);
        let remover = cache(&rt, &nodes);
        fill(&remover).await;
        nodes[0].reject(DENIED);
        remover.remove(&0).await.unwrap_err();

        rt.sleep(2 * SECOND).await;
        assert_eq!(nodes[0].calls_within(&rt, HOUR).await, 0);
        remover
    });
}

#[test]
fn dropping_the_cache_ends_a_replay_that_is_waiting_for_a_reply() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let remover = cache(&rt, nodes);
        nodes[0].set_link(Link::Silent);
        remover.remove(&0).await.unwrap_err();
        rt.sleep(ms(1_500)).await;
        assert_eq!(nodes[0].stats().calls, 2, "the replay should have begun");
    });
}

#[test]
fn an_overflow_keeps_earlier_removals_and_clears_nothing() {
    Sim::run(0, |rt| async move {
        let [node, ..] = three(&rt, ms(0));
        let build = || {
            DistributedCache::<String, u64>::builder()
                .namespace("mtaio")
                .node("ada", node.clone())
                .build(&rt)
        };
        let [remover, reader] = [build().unwrap(), build().unwrap()];
        let keys = ["removed", "session"].map(str::to_owned);
        remover.insert_many(keys.iter().map(|key| (key, &7))).await.unwrap();

        node.set_link(Link::Down);
        remover.remove(&keys[0]).await.unwrap_err();
        // The node rejects tombstones of this size, so they evict nothing.
        for number in 0..10 {
            remover.remove(&number.to_string().repeat(1 << 20)).await.unwrap_err();
        }
        node.set_link(Link::Up);

        rt.sleep(REPLAY).await;
        assert_eq!(reader.get_many(&keys).await.unwrap(), [None, Some(7)]);
    });
}

#[test]
fn a_failed_insertion_or_clear_is_not_replayed() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let [shared, reader] = [(); 2].map(|()| cache(&rt, nodes));
        let writer = LayeredCache::builder(&shared).local_ttl(60 * SECOND).build().unwrap();
        fill(&shared).await;

        nodes[0].set_link(Link::Down);
        writer.clear().await.unwrap_err();
        writer.insert(&2, &8).await.unwrap_err();
        nodes[0].set_link(Link::Up);

        assert_eq!(writer.get_many(&[0, 1, 2]).await.unwrap(), [Some(7); 3]);
        rt.sleep(REPLAY).await;
        assert_eq!(values(&reader).await, [Some(7); 3]);
    });
}

#[test]
fn a_node_that_reads_one_key_at_a_time_gets_a_large_backlog() {
    Sim::run(0, |rt| async move {
        let nodes = Picky::new(&rt);
        let [remover, reader] = [(); 2].map(|()| cache(&rt, &nodes));
        let keys: Vec<u32> = (2..400).collect();
        remover.insert_many(keys.iter().map(|key| (key, &7))).await.unwrap();

        nodes[0].node.set_link(Link::Down);
        remover.remove_many(&keys).await.unwrap_err();
        nodes[0].node.set_faults(NodeFaults::new().latency(ms(20), ms(20))).unwrap();
        nodes[0].node.set_link(Link::Up);
        rt.sleep(30 * SECOND).await;

        nodes[0].node.set_faults(NodeFaults::new()).unwrap();
        assert_eq!(reader.get_many(&keys).await.unwrap(), vec![None; keys.len()]);
    });
}

#[test]
fn a_key_that_cannot_be_read_does_not_affect_the_other_replays() {
    let errors: [ReadError; 2] =
        [|| NodeError::TooLarge { size: 2, limit: 1 }, || NodeError::unavailable("shard")];
    for error in errors {
        Sim::run(0, |rt| async move {
            let [node] = Picky::new(&rt);
            let remover =
                cache(&rt, &[Picky { unreadable: Some((b"mtaio:v1:3", error)), ..node.clone() }]);
            let writer = cache(&rt, std::slice::from_ref(&node));
            let keys = [2, 3, 4, 5];
            writer.insert_many(keys.iter().map(|key| (key, &7))).await.unwrap();
            rt.sleep(ms(10)).await;

            node.node.set_link(Link::Down);
            remover.remove_many(&keys).await.unwrap_err();
            node.node.set_link(Link::Up);
            rt.sleep(ms(10)).await;
            writer.insert(&4, &8).await.unwrap();

            rt.sleep(3 * REPLAY).await;
            assert_eq!(writer.get_many(&[2, 4, 5]).await.unwrap(), [None, Some(8), None]);
        });
    }
}

#[test]
fn reading_removed_keys_does_not_open_the_breaker_of_a_read_only_node() {
    Sim::run(0, |rt| async move {
        let nodes = Picky::new(&rt);
        let shared = cache(&rt, &nodes);
        let remover =
            LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
        fill(&shared).await;
        nodes[0].reject(READ_ONLY);
        remover.remove(&0).await.unwrap_err();
        remover.invalidate_tag("one").await.unwrap_err();

        for key in [0, 1].repeat(50) {
            let read = remover.get_or_load(&key, async || Ok::<_, ()>(Some(8))).await;
            assert_eq!(read.ok(), Some(Some(8)));
            rt.sleep(ms(100)).await;
            assert_eq!(shared.stats().unreachable, 0);
        }
    });
}

#[test]
fn removals_are_replayed_beyond_the_known_ttls() {
    for count in 1..=3 {
        Sim::run(0, |rt| async move {
            let nodes = &three(&rt, ms(0))[..count];
            let [writer, remover] = [(); 2].map(|()| cache(&rt, nodes));
            writer.insert_with_ttl(&0, &7, 24 * HOUR).await.unwrap();
            rt.sleep(ms(10)).await;
            nodes[0].set_link(Link::Down);
            assert_eq!(remover.remove(&0).await.is_ok(), count == 3);

            rt.sleep(2 * HOUR).await;
            nodes[0].set_link(Link::Up);
            rt.sleep(REPLAY).await;
            assert_eq!(alone(&rt, nodes, 0).get(&0).await.unwrap(), None);
        });
    }
}

/// Loses the tasks that are spawned while it is set, like a runtime that is being replaced.
#[derive(Clone, Default)]
struct IsGone(Arc<AtomicBool>);

impl Hooks for IsGone {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if !self.0.load(Ordering::Relaxed) {
            rt.spawn_detached(name, future);
        }
    }
}

#[test]
fn replays_resume_on_a_runtime_that_was_replaced() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let is_gone = IsGone::default();
        let remover = cache(&Hooked { rt: rt.clone(), hooks: is_gone.clone() }, nodes);
        fill(&remover).await;

        nodes[0].set_link(Link::Down);
        is_gone.0.store(true, Ordering::Relaxed);
        remover.remove(&0).await.unwrap_err();
        is_gone.0.store(false, Ordering::Relaxed);
        remover.remove(&2).await.unwrap_err();
        nodes[0].set_link(Link::Up);

        rt.sleep(REPLAY).await;
        assert_eq!(values(&cache(&rt, nodes)).await, [None, Some(7), None]);
    });
}

#[test]
fn waiting_resumes_the_replays_on_a_runtime_that_was_replaced() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let is_gone = IsGone::default();
        let remover = cache(&Hooked { rt: rt.clone(), hooks: is_gone.clone() }, nodes);
        nodes[0].set_link(Link::Down);
        is_gone.0.store(true, Ordering::Relaxed);
        remover.remove(&0).await.unwrap_err();
        is_gone.0.store(false, Ordering::Relaxed);
        nodes[0].set_link(Link::Up);

        assert_eq!(timeout(&rt, REPLAY, remover.replayed()).await.unwrap(), Ok(()));
    });
}

#[test]
fn a_replayed_tag_does_not_restore_a_generation_that_the_node_has_lost() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0))[..1];
        let [first, second] = [(); 2].map(|()| cache(&rt, nodes));
        nodes[0].cut_after(1, Link::Down);
        first.invalidate_tag("one").await.expect_err("the reply should be lost");
        nodes[0].set_link(Link::Up);

        rt.sleep(ms(10)).await;
        fill(&second).await;
        second.invalidate_tag("one").await.unwrap();
        nodes[0].clear(b"mtaio:v1:\0tag:").await.unwrap();

        rt.sleep(REPLAY).await;
        assert_eq!(values(&second).await, [Some(7), None, Some(7)]);
    });
}
