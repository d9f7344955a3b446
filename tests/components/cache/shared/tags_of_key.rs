//! Tags that depend only on the key also cover a cached `None`.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::io;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::cache::{
    CacheNode, DistributedCache, DistributedCacheBuilder, LayeredCache, Link, MemoryNode, Plain,
};
use mtaio_sim::Sim;
use mtaio_test::{first_seeds, ms};

use crate::cache::shared::{below, over, three};

const HOUR: Duration = Duration::from_hours(1);

type Builder = DistributedCacheBuilder<u32, u64>;
type Cache = LayeredCache<u32, u64>;

/// The keys 10 to 19 belong to tenant 1, and so on.
fn tenant(key: &u32) -> [String; 1] {
    [format!("tenant:{}", key / 10)]
}

fn by_key() -> Builder {
    DistributedCache::builder().namespace("mtaio").tags_of_key(tenant)
}

/// Two processes that cache a `None` for 5 s, and then serve it for an hour while they reload it.
fn processes(rt: &Sim, builder: fn() -> Builder) -> [Cache; 2] {
    let node = MemoryNode::new(rt, 1 << 20).unwrap();
    [node.client(), node.client()].map(|client| {
        let changes = client.invalidations(100).unwrap();
        let shared = builder().node("ada", client).build(rt).unwrap();
        let builder = LayeredCache::builder(&shared).invalidations(changes);
        builder.stale_while_revalidate(HOUR).build().unwrap()
    })
}

/// Reads `key`, for which the origin has `row`.
async fn read(cache: &Cache, key: u32, row: Option<u64>) -> Option<u64> {
    cache.get_or_refresh(&key, move || async move { io::Result::Ok(row) }).await.unwrap()
}

#[test]
fn invalidating_a_tag_reveals_its_new_rows_in_all_processes() {
    for age in [ms(1), ms(4_000), ms(60_000)] {
        Sim::run(0, async |rt| {
            let caches = processes(&rt, by_key);
            for (cache, key) in caches.iter().flat_map(|cache| [(cache, 10), (cache, 20)]) {
                assert_eq!(read(cache, key, None).await, None);
            }

            rt.sleep(age).await;
            caches[0].invalidate_tag("tenant:1").await.unwrap();
            for cache in caches.iter().rev() {
                assert_eq!(read(cache, 10, Some(7)).await, Some(7), "after {age:?}");
            }
            if age < ms(5_000) {
                assert_eq!(read(&caches[1], 20, Some(7)).await, None, "it has another tag");
            }
        });
    }
}

#[test]
fn the_tags_of_values_leave_a_cached_none() {
    Sim::run(0, async |rt| {
        let [cache, _] = processes(&rt, || {
            DistributedCache::builder().namespace("mtaio").tags_of(|key, _| tenant(key))
        });
        assert_eq!(read(&cache, 10, None).await, None);
        cache.invalidate_tag("tenant:1").await.unwrap();
        assert_eq!(read(&cache, 10, Some(7)).await, None);
    });
}

#[test]
fn a_value_has_the_tags_of_both_functions_whatever_codecs_follow() {
    let both = || {
        let builder = by_key().tags_of(|key, value| [format!("{value}"), tenant(key).concat()]);
        builder.codec(Plain).key_codec(Plain)
    };
    for (tag, value, absence) in [("tenant:1", 8, Some(8)), ("7", 8, None), ("other", 7, None)] {
        Sim::run(0, async |rt| {
            let [one, other] = processes(&rt, both);
            read(&one, 10, Some(7)).await;
            read(&one, 11, None).await;

            rt.sleep(ms(1)).await;
            other.invalidate_tag(tag).await.unwrap();
            assert_eq!(read(&one, 10, Some(8)).await, Some(value), "{tag}");
            assert_eq!(read(&one, 11, Some(8)).await, absence, "{tag}");
        });
    }
}

#[test]
fn no_load_caches_a_none_that_it_found_before_the_invalidation() {
    for seed in first_seeds(200) {
        Sim::run(seed, async |rt| {
            let caches = processes(&rt, by_key);
            let load = async |_| {
                rt.sleep(ms(1 + below(&rt, 20) as u64)).await;
                io::Result::Ok([])
            };
            let patience = ms(1 + below(&rt, 40) as u64);
            let lookup =
                mtaio::time::timeout(&rt, patience, caches[0].get_or_load_many(&[10, 11], load));
            let import = async {
                rt.sleep(ms(1 + below(&rt, 20) as u64)).await;
                caches[below(&rt, 2)].invalidate_tag("tenant:1").await.unwrap();
            };
            drop(futures::join!(lookup, import));

            for (cache, key) in caches.iter().zip([10, 11]) {
                assert_eq!(read(cache, key, Some(7)).await, Some(7));
            }
        });
    }
}

#[test]
fn a_replica_that_missed_the_invalidation_restores_no_none() {
    for away in 0..3 {
        Sim::run(0, async |rt| {
            let nodes = three(&rt, ms(0));
            let shared = over(&nodes, 3).tags_of_key(tenant).build(&rt).unwrap();
            shared.insert_absent(&10, HOUR).await.unwrap();
            shared.settled().await;
            let cache =
                LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).build().unwrap();
            assert_eq!(read(&cache, 10, Some(7)).await, None);

            nodes[away].set_link(Link::Down);
            cache.invalidate_tag("tenant:1").await.unwrap();
            nodes[away].set_link(Link::Up);
            assert_eq!(read(&cache, 10, Some(7)).await, Some(7));
            shared.settled().await;
        });
    }
}

/// A removal must not depend on the nodes of its tags.
#[test]
fn a_tombstone_has_no_tags() {
    Sim::run(0, async |rt| {
        let node = MemoryNode::new(&rt, 1 << 20).unwrap();
        let cache = by_key().node("ada", node.clone()).build(&rt).unwrap();
        cache.remove(&10).await.unwrap();

        assert!(node.get(b"mtaio:v1:10").await.unwrap().is_some());
        assert_eq!(node.stats().len, 1, "no generation should be stored");
    });
}
