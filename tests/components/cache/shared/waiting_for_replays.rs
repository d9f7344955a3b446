//! `replayed` waits for earlier removals, and reports those that were discarded.

use std::assert_matches;
use std::pin::pin;

use futures::future::join;
use mtaio::cache::{
    DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults, ReplayError,
};
use mtaio::monitor::Registry;
use mtaio::time::timeout;
use mtaio::{DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{
    Host, SmolOwn, TokioCurrentThread, block_on, first_seeds, in_virtual_time, ms,
    on_every_real_runtime, poll_once, scaled,
};

use crate::cache::shared::picky::{DENIED, Picky};
use crate::cache::shared::replays::{HOUR, REPLAY, SECOND, builder, cache, fill, values};
use crate::cache::shared::{NAMES, alone, below, three};

on_every_real_runtime!(a_shutdown_that_waits_loses_no_removal);

async fn a_shutdown_that_waits_loses_no_removal<R: Runtime>(rt: R) {
    let nodes = &three(&rt, ms(0))[..1];
    let build = || builder(nodes).node_timeout(HOUR).build(&rt).expect("valid settings");
    let remover =
        LayeredCache::builder(&build()).local_ttl(ms(60_000)).build().expect("valid settings");
    fill(remover.remote()).await;
    nodes[0].set_link(Link::Down);
    remover.remove(&0).await.expect_err("should fail during the outage");
    remover.invalidate_tag("one").await.expect_err("should fail during the outage");
    nodes[0].set_link(Link::Up);

    let shutdown = rt.spawn(async move { remover.replayed().await });
    assert_eq!(shutdown.await.ok(), Some(Ok(())));
    assert_eq!(values(&build()).await, [None, None, Some(7)]);
}

in_virtual_time!(seeds = 5; it_waits_for_a_background_write_that_fails_later);

async fn it_waits_for_a_background_write_that_fails_later<R: Runtime>(rt: R) {
    let nodes = three(&rt, ms(2));
    let remover = cache(&rt, &nodes);
    fill(&remover).await;
    nodes[0].set_link(Link::Silent);
    remover.remove(&0).await.expect("two nodes should be a quorum");
    assert_eq!(remover.stats().removals_pending, 0);

    timeout(&rt, 100 * SECOND, remover.replayed()).await.expect_err("a node is still down");
    nodes[0].set_link(Link::Up);
    assert_eq!(timeout(&rt, REPLAY, remover.replayed()).await.ok(), Some(Ok(())));
    assert_eq!(remover.stats().removals_pending, 0, "the other replicas should have it again");
    assert_eq!(alone(&rt, &nodes, 0).get(&0).await.ok(), Some(None));
}

/// Links flap, and removals and waits are dropped at random points.
#[test]
fn after_it_succeeds_no_node_has_a_removed_value() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(200))), |rt| async move {
        let nodes = &three(&rt, ms(5))[..=below(&rt, 3)];
        let own: Vec<_> = nodes
            .iter()
            .map(|node| FaultNode::new(&rt, node.clone(), NodeFaults::new()).unwrap())
            .collect();
        let remover = cache(&rt, &own);
        let keys: Vec<u32> = (2..10).collect();
        remover.insert_many(keys.iter().map(|key| (key, &7))).await.unwrap();
        remover.settled().await;

        let mut removed = [Some(7); 8];
        for step in 0..=12 {
            let is_last = step == 12;
            for node in &own {
                let links = [Link::Up, Link::Up, Link::Down, Link::Silent];
                node.set_link(links[if is_last { 0 } else { below(&rt, 4) }]);
            }
            let place = below(&rt, 7);
            removed[place] = None;
            let patience = ms(1 + below(&rt, 20) as u64);
            drop(timeout(&rt, patience, remover.remove(&keys[place])).await);

            let patience = if is_last { 3 * REPLAY } else { ms(below(&rt, 4_000) as u64) };
            let Ok(result) = timeout(&rt, patience, remover.replayed()).await else {
                assert!(!is_last, "the wait should end once all nodes are back");
                continue;
            };
            result.unwrap();
            for node in 0..nodes.len() {
                assert_eq!(alone(&rt, nodes, node).get_many(&keys).await.unwrap(), removed);
            }
        }
        rt.sleep(REPLAY).await;
    });
}

#[test]
fn later_removals_neither_delay_it_nor_fail_it() {
    Sim::run(0, |rt| async move {
        let nodes = [(); 2].map(|()| Picky::new(&rt)[0].clone());
        let remover = builder(&nodes).replication(1).build(&rt).unwrap();
        let keys_on = |node: usize| {
            let remover = &remover;
            (2..).filter(move |key| remover.nodes_of(key).unwrap() == [NAMES[node]])
        };
        let early = keys_on(0).next().unwrap();
        let mut late = keys_on(1);
        nodes[0].node.set_link(Link::Down);
        remover.remove(&early).await.unwrap_err();

        let mut replayed = pin!(remover.replayed());
        assert!(poll_once(&mut replayed).await.is_pending());
        nodes[1].reject(DENIED);
        remover.remove(&late.next().unwrap()).await.unwrap_err();
        rt.sleep(REPLAY).await;
        nodes[1].node.set_link(Link::Down);
        remover.remove(&late.next().unwrap()).await.unwrap_err();

        nodes[0].node.set_link(Link::Up);
        assert_eq!(timeout(&rt, REPLAY, replayed).await.unwrap(), Ok(()));
        let stats = remover.stats();
        assert_eq!((stats.removals_pending, stats.removals_discarded), (1, 1));
    });
}

#[test]
fn it_keeps_waiting_if_a_later_call_supersedes_the_pending_one() {
    Sim::run(0, |rt| async move {
        let nodes = &three(&rt, ms(0));
        let remover = cache(&rt, nodes);
        fill(&remover).await;
        nodes[0].set_link(Link::Down);
        remover.remove(&0).await.unwrap();

        let mut replayed = pin!(remover.replayed());
        assert!(poll_once(&mut replayed).await.is_pending());
        remover.remove(&0).await.unwrap();
        timeout(&rt, 10 * SECOND, &mut replayed).await.unwrap_err();

        nodes[0].set_link(Link::Up);
        replayed.await.unwrap();
        assert_eq!(alone(&rt, nodes, 0).get(&0).await.unwrap(), None);
    });
}

#[test]
fn a_rejected_removal_fails_every_wait_until_the_old_value_has_expired() {
    Sim::run(0, |rt| async move {
        let nodes = Picky::new(&rt);
        let remover = cache(&rt, &nodes);
        nodes[0].reject(DENIED);
        remover.remove(&0).await.unwrap_err();

        let (first, second) = join(remover.replayed(), remover.replayed()).await;
        let error = first.clone().unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with("removals for cache node `ada` were discarded: "), "{text}");
        assert!(text.contains("NOPERM"), "{text}");
        assert_eq!(second, first);
        assert!(!mtaio::Retryable::is_retryable(&mtaio::Error::from(error)));

        rt.sleep(HOUR).await;
        assert_eq!(remover.replayed().await, first);
        rt.sleep(70 * SECOND).await;
        assert_eq!(remover.replayed().await, Ok(()));
    });
}

#[test]
fn a_discard_whose_old_value_has_expired_does_not_fail_a_shutdown() {
    for (count, is_busy) in [(2, false), (1, true), (2, true)] {
        Sim::run(0, |rt| async move {
            let nodes = &[(); 2].map(|()| Picky::new(&rt)[0].clone())[..count];
            let remover = cache(&rt, nodes);
            nodes[0].reject(DENIED);
            drop(remover.remove(&0).await);
            rt.sleep(2 * HOUR).await;
            nodes[0].reject(|_| None);
            assert_eq!(remover.stats().removals_discarded, 1);

            if is_busy {
                nodes[0].node.set_link(Link::Down);
                drop(remover.remove(&2).await);
                nodes[0].node.set_link(Link::Up);
            }
            assert_eq!(remover.replayed().await, Ok(()), "{count}, {is_busy}");
        });
    }
}

#[test]
fn a_discard_fails_it_and_shows_in_the_metrics() {
    Sim::run(0, |rt| async move {
        let nodes = &Picky::new(&rt);
        let remover = builder(nodes).default_ttl(SECOND).keep_removals(SECOND).build(&rt).unwrap();
        let registry = Registry::new();
        let watched = remover.clone();
        registry.watch("users", move || watched.clone()).unwrap();
        let metrics = || {
            let text = registry.gather().to_prometheus();
            ["pending", "discarded_total"].map(|name| {
                let name = format!("mtaio_shared_cache_removals_{name}");
                let line = text.lines().find(|line| line.starts_with(&name)).unwrap();
                line.rsplit(' ').next().unwrap().to_owned()
            })
        };

        nodes[0].reject(DENIED);
        remover.remove_many(&[0, 2]).await.unwrap_err();
        assert_eq!(metrics(), ["2", "0"]);
        assert_matches!(remover.replayed().await, Err(ReplayError::Discarded { .. }));
        assert_eq!(metrics(), ["0", "2"]);

        rt.sleep(3 * SECOND).await;
        assert_eq!(remover.replayed().await, Ok(()), "the old values have expired");
    });
}

#[test]
fn an_overflow_of_removals_fails_it() {
    Sim::run(0, |rt| async move {
        let [node, ..] = three(&rt, ms(0));
        let builder = || DistributedCache::<String, u64>::builder().namespace("mtaio");
        let build = || builder().node("ada", node.clone()).build(&rt).unwrap();
        let remover = build();
        let key = "removed".to_owned();
        remover.insert(&key, &7).await.unwrap();
        node.set_link(Link::Down);
        remover.remove(&key).await.unwrap_err();

        let mut earlier = pin!(remover.replayed());
        assert!(poll_once(&mut earlier).await.is_pending());
        for number in 0..8 {
            remover.remove(&number.to_string().repeat(1 << 20)).await.unwrap_err();
        }
        let stats = remover.stats();
        assert_eq!((stats.removals_pending, stats.removals_discarded), (8, 1));
        timeout(&rt, SECOND / 2, &mut earlier).await.unwrap_err();

        node.set_link(Link::Up);
        assert_eq!(earlier.await, Ok(()));
        assert_eq!(build().get(&key).await.unwrap(), None);
        assert!(remover.replayed().await.is_err());
    });
}

#[test]
fn old_removals_make_room_for_new_ones() {
    Sim::run(0, |rt| async move {
        let memory = MemoryNode::new(&rt, 64 << 20).unwrap();
        let node = FaultNode::new(&rt, memory, NodeFaults::new()).unwrap();
        let link = FaultNode::new(&rt, node.clone(), NodeFaults::new()).unwrap();
        let builder = || DistributedCache::<String, u64>::builder().namespace("mtaio");
        let remover = builder().node("ada", link.clone()).build(&rt).unwrap();
        let other = builder().node("ada", node).build(&rt).unwrap();
        let key = |number: u32| number.to_string().repeat(1 << 20);

        link.set_link(Link::Down);
        for number in 0..7 {
            remover.remove(&key(number)).await.unwrap_err();
        }
        rt.sleep(HOUR).await;
        for number in 7..9 {
            other.insert(&key(number), &7).await.unwrap();
            remover.remove(&key(number)).await.unwrap_err();
        }
        let stats = remover.stats();
        assert_eq!((stats.removals_pending, stats.removals_discarded), (7, 2));

        link.set_link(Link::Up);
        let replayed = remover.replayed().await;
        assert_eq!(other.get_many(&[key(7), key(8)]).await.unwrap(), [None; 2]);
        assert_eq!(replayed, Ok(()));
    });
}

fn it_ends_when_the_runtime_is_gone<H: Host>() {
    let (remover, waiting) = H::run(async |rt| {
        let rt = DynRuntime::new(&rt);
        let nodes = &three(&rt, ms(0))[..1];
        let remover = cache(&rt, nodes);
        nodes[0].set_link(Link::Down);
        remover.remove(&0).await.expect_err("should fail during the outage");

        let waiter = remover.clone();
        let mut waiting = Box::pin(async move { waiter.replayed().await });
        assert!(poll_once(&mut waiting).await.is_pending());
        (remover, waiting)
    });
    assert_eq!(block_on(waiting), Err(ReplayError::RuntimeGone));
    assert_eq!(block_on(remover.replayed()), Err(ReplayError::RuntimeGone));
}

#[test]
fn it_ends_when_tokio_is_gone() {
    it_ends_when_the_runtime_is_gone::<TokioCurrentThread>();
}

#[test]
fn it_ends_when_smol_is_gone() {
    it_ends_when_the_runtime_is_gone::<SmolOwn>();
}
