//! A near cache has no stale values after a barrier, even while other clients write and connections
//! break.

use mtaio::RuntimeExt;
use mtaio::cache::{CacheNode, DistributedCache, LayeredCache};
use mtaio::policy::BreakerSettings;
use mtaio_redis::RedisNode;
use mtaio_runtime::Runtime;
use mtaio_sim::{Explore, Faults, Schedule, Sim};
use mtaio_test::ms;

use super::peer::Peer;

/// Retries a call until it succeeds, since connections break in these tests.
async fn barrier<N: CacheNode>(rt: &Sim, node: &N) {
    while node.ping().await.is_err() {
        rt.sleep(ms(10)).await;
    }
}

/// A breaker that never opens, as connections break often here.
fn never() -> BreakerSettings {
    BreakerSettings {
        failure_rate: 1.0,
        window: 1_000,
        min_calls: Some(1_000),
        ..Default::default()
    }
}

pub(crate) fn remote(rt: &Sim, node: &RedisNode) -> DistributedCache<u64, u64> {
    let builder = DistributedCache::builder()
        .namespace("mtaio")
        .node("peer", node.clone())
        .node_breaker(never());
    builder.build(rt).unwrap()
}

/// Readers and writers of a layered cache, and another process that writes through its own node.
async fn layered_race(rt: Sim) {
    let peer = Peer::new(&rt);
    let build = || peer.builder().timeout(ms(100)).connect_timeout(ms(50));
    let node = peer.build(build().track(""));
    let told = node.invalidations(4).unwrap();
    let layered = LayeredCache::builder(&remote(&rt, &node)).invalidations(told);
    let layered = layered.local_capacity(10).build().unwrap();
    let others = peer.build(build());
    let other = remote(&rt, &others);

    let act = |name, steps: u64, writes: bool| {
        let (rt, layered) = (rt.clone(), layered.clone());
        rt.clone().spawn_named(name, async move {
            for step in 0..steps {
                let key = rt.entropy() % 2;
                // The connection may have broken.
                if writes && rt.entropy() % 2 == 0 {
                    drop(layered.insert(&key, &(100 + step)).await);
                } else {
                    drop(layered.get(&key).await);
                }
            }
        })
    };
    let (ours, reader) = (act("writer", 3, true), act("reader", 4, false));
    for round in 0..3 {
        match rt.entropy() % 8 {
            0 => peer.flush(),
            1 => peer.cut(false),
            2 => peer.cut(true),
            _ => drop(other.insert(&(rt.entropy() % 2), &round).await),
        }
    }
    ours.await.unwrap();
    for reader in [None, Some(reader)] {
        if let Some(reader) = reader {
            reader.await.unwrap();
        }
        barrier(&rt, &node).await;
        barrier(&rt, &others).await;
        for key in 0..2 {
            let truth = other.get(&key).await.unwrap();
            let served = layered.get(&key).await.unwrap();
            assert_eq!(served, truth, "stale: {key}");
            let hits = layered.stats().local.hits;
            layered.get(&key).await.unwrap();
            let is_near = layered.stats().local.hits > hits;
            assert!(is_near || truth.is_none(), "an unchanged value should be in the near cache");
        }
    }
}

#[test]
fn nothing_is_stale_in_a_layered_cache() {
    const FAULTS: Faults = Faults::new().spurious_polls(0.05).late_timers(ms(3));

    for explore in [
        Explore::new().seeds(0..300),
        Explore::new().seeds(0..100).schedule(Schedule::Pct(3)).faults(FAULTS),
    ] {
        Sim::explore(explore.max_polls(200_000), layered_race);
    }
}
