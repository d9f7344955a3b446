//! A layered cache's counters match what happened.

use std::cell::Cell;
use std::future::pending;
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, Invalidations, LayeredCache, Link, MemoryNode};
use mtaio::time::timeout;
use mtaio_sim::Sim;
use mtaio_smol::Smol;
use mtaio_test::{LONG, block_on, ms};

use crate::cache::shared::{over, three};

const TTL: Duration = Duration::from_secs(10);

fn loads_and_failures(cache: &LayeredCache<u32, u64>) -> (u64, u64) {
    let stats = cache.stats().local;
    (stats.loads, stats.load_failures)
}

#[test]
fn concurrent_readers_count_each_invalidation_once() {
    let rt = Smol::global();
    let node = MemoryNode::new(&rt, 1 << 20).unwrap();
    let shared = DistributedCache::<u32, u64>::builder()
        .namespace("mtaio")
        .node("cache-1", node)
        .node_timeout(LONG);
    let (invalidator, invalidations) = Invalidations::channel(100_000).unwrap();
    let cache = LayeredCache::builder(&shared.build(&rt).unwrap()).invalidations(invalidations);
    let cache = cache.build().unwrap();

    for _ in 0..20_000 {
        invalidator.key(*b"mtaio:v1:7");
    }
    invalidator.lost();
    let start = Barrier::new(4);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                start.wait();
                block_on(cache.get(&0)).unwrap();
            });
        }
    });
    assert_eq!((cache.stats().invalidations, cache.stats().losses), (20_001, 1));
}

#[test]
fn each_lookup_is_one_hit_or_one_miss() {
    Sim::run(0, |rt| async move {
        let (invalidator, invalidations) = Invalidations::channel(10).unwrap();
        let shared = over(&three(&rt, ms(0)), 1).build(&rt).unwrap();
        let cache = LayeredCache::builder(&shared).invalidations(invalidations).build().unwrap();
        let hits_and_misses = || (cache.stats().local.hits, cache.stats().local.misses);

        cache.get(&0).await.unwrap();
        assert_eq!(hits_and_misses(), (0, 1));
        for _ in 0..2 {
            cache.get_or_load(&0, async || Ok::<_, ()>(Some(7))).await.unwrap();
        }
        assert_eq!(hits_and_misses(), (1, 2));
        let load = async |_| Ok::<_, ()>([(1, 7), (2, 7)]);
        cache.get_or_load_many(&[0, 1, 2], load).await.unwrap();
        assert_eq!(hits_and_misses(), (2, 4));

        invalidator.lost();
        assert_eq!(cache.get(&0).await.ok(), Some(Some(7)));
        assert_eq!(hits_and_misses(), (2, 5), "a value that is revalidated should be a miss");
    });
}

#[test]
fn a_stale_reply_is_no_load_and_a_failure_only_if_the_loader_ran() {
    Sim::run(0, |rt| async move {
        let shared = over(&three(&rt, ms(0)), 1).default_ttl(TTL).build(&rt).unwrap();
        let cache = LayeredCache::builder(&shared)
            .local_ttl(Duration::from_mins(1))
            .stale_on_error(100 * TTL)
            .build()
            .unwrap();
        cache.insert(&0, &7).await.unwrap();
        rt.sleep(2 * TTL).await;

        let calls = Cell::new(0);
        let down = async || {
            calls.set(calls.get() + 1);
            Err(())
        };
        for _ in 0..100 {
            assert_eq!(cache.get_or_load(&0, down).await.ok(), Some(Some(7)));
            rt.sleep(ms(100)).await;
        }
        assert!((2..10).contains(&calls.get()), "reloads should back off");
        assert_eq!(loads_and_failures(&cache), (0, calls.get()));
        assert_eq!(cache.stats().local.stale, 100);

        rt.sleep(3 * TTL).await;
        cache.get_or_load(&0, async || Ok::<_, ()>(Some(8))).await.unwrap();
        assert_eq!(loads_and_failures(&cache), (1, calls.get()));
    });
}

#[test]
fn a_near_value_that_bridges_an_outage_of_the_nodes_is_no_load() {
    Sim::run(0, |rt| async move {
        let nodes = three(&rt, ms(0));
        let (invalidator, invalidations) = Invalidations::channel(10).unwrap();
        let cache = LayeredCache::builder(&over(&nodes, 1).build(&rt).unwrap())
            .invalidations(invalidations)
            .keep_near_while_unreachable(TTL)
            .stale_on_error(100 * TTL);
        let cache = cache.build().unwrap();
        cache.insert(&0, &7).await.unwrap();

        nodes.iter().for_each(|node| node.set_link(Link::Down));
        for _ in 0..4 {
            invalidator.lost();
            assert_eq!(cache.get(&0).await.ok(), Some(Some(7)));
            rt.sleep(TTL / 2).await;
        }
        assert_eq!(loads_and_failures(&cache), (0, 0));
    });
}

#[test]
fn a_batch_fails_only_for_the_keys_that_its_loader_was_given() {
    Sim::run(0, |rt| async move {
        let shared = over(&three(&rt, ms(0)), 1).build(&rt).unwrap();
        let cache =
            LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
        shared.insert(&0, &7).await.unwrap();

        let down = async |_| Err::<Vec<_>, _>(());
        cache.get_or_load_many(&[0, 1, 2], down).await.unwrap_err();
        assert_eq!(loads_and_failures(&cache), (1, 2));

        let hung = cache.get_or_load(&3, pending::<Result<_, ()>>);
        assert!(!matches!(timeout(&rt, TTL, hung).await, Ok(Ok(_))));
        assert_eq!(loads_and_failures(&cache), (1, 3), "a dropped load should count as failed");
    });
}
