//! Loads and refreshes that outlast the traces of a change. The tests of `mtaio-redis` also run it
//! on a server that reports expiries.

use std::time::Duration;

use futures_util::future::join;
use mtaio::cache::{CacheNode, DistributedCache, Invalidations, LayeredCache};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

type Cache = LayeredCache<u32, u32>;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(1_000);
/// Longer than the default `keep_removals`.
const LOAD: Duration = Duration::from_secs(90);

const OLD: u32 = 1;
const NEW: u32 = 2;

/// What the nodes hold when the slow call starts.
#[derive(Clone, Copy, Debug)]
enum Start {
    Nothing,
    /// A tombstone that expires during the load.
    Tombstone,
    /// A value that has just expired. It is served while it is refreshed.
    Expired,
    /// A value that expires early in its refresh.
    Expiring,
    /// A value that outlives its refresh.
    Due,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Remove,
    Clear,
    Tag,
    /// An insertion that expires before anyone reads it.
    BriefInsert,
}

/// Checks each kind of start and change. `connect` returns a new client of one server.
pub async fn check<N: CacheNode>(rt: &Sim, connect: impl Fn() -> (N, Option<Invalidations>)) {
    let mut is_reported = false;
    let [a, b] = [(); 2].map(|()| {
        let (node, invalidations) = connect();
        let shared =
            DistributedCache::builder().namespace("mtaio").node("cache-1", node).default_ttl(TTL);
        let shared = shared.tags_of(|_, _| ["all"]).build(rt).expect("valid settings");
        let mut cache =
            LayeredCache::builder(&shared).local_ttl(Duration::from_mins(1)).refresh_ahead(0.5);
        if let Some(invalidations) = invalidations {
            cache = cache.invalidations(invalidations);
            is_reported = true;
        }
        cache.stale_while_revalidate(TTL).build().expect("valid settings")
    });

    let mut key = 0;
    for start in [Start::Nothing, Start::Tombstone, Start::Expired, Start::Expiring, Start::Due] {
        key += 1;
        prepare(rt, &a, key, start).await;
        load_slowly(rt, &a, key).await;
        assert_eq!(read_later(rt, &b, key).await, OLD, "{start:?}: the load should be cached");

        for change in [Change::Remove, Change::Clear, Change::Tag, Change::BriefInsert] {
            for (writer, name, delay) in [(&b, "b", 1), (&b, "b", 20), (&b, "b", 85), (&a, "a", 1)]
            {
                if change == Change::BriefInsert && name == "b" && !is_reported {
                    continue;
                }
                key += 1;
                prepare(rt, &a, key, start).await;
                join(load_slowly(rt, &a, key), apply(rt, writer, key, change, delay * SECOND))
                    .await;
                let value = read_later(rt, &b, key).await;
                assert_eq!(value, NEW, "{start:?}: {change:?} by {name} after {delay} s");
            }
        }
    }
}

async fn prepare(rt: &Sim, cache: &Cache, key: u32, start: Start) {
    let age = match start {
        Start::Nothing => return,
        Start::Tombstone => return cache.remove(&key).await.expect("`remove` should succeed"),
        Start::Expired => TTL + SECOND,
        Start::Expiring => TTL - 10 * SECOND,
        Start::Due => TTL - 2 * LOAD,
    };
    cache.insert(&key, &0).await.expect("`insert` should succeed");
    rt.sleep(age.min(TTL - SECOND)).await;
    assert_eq!(cache.get(&key).await.ok(), Some(Some(0)));
    rt.sleep(age.saturating_sub(TTL - SECOND)).await;
}

/// Loads or refreshes `key`, and waits until that has ended.
async fn load_slowly(rt: &Sim, cache: &Cache, key: u32) {
    let end = rt.now() + LOAD + SECOND;
    let origin = rt.clone();
    let load = || async move {
        origin.sleep(LOAD).await;
        Ok::<_, ()>(Some(OLD))
    };
    cache.get_or_refresh(&key, load).await.expect("the load should succeed");
    rt.sleep(end - rt.now()).await;
}

async fn apply(rt: &Sim, cache: &Cache, key: u32, change: Change, delay: Duration) {
    rt.sleep(delay).await;
    let is_applied = match change {
        Change::Remove => cache.remove(&key).await.is_ok(),
        Change::Clear => cache.clear().await.is_ok(),
        Change::Tag => cache.invalidate_tag("all").await.is_ok(),
        Change::BriefInsert => cache.insert_with_ttl(&key, &NEW, SECOND).await.is_ok(),
    };
    assert!(is_applied, "{change:?} should succeed");
}

async fn read_later(rt: &Sim, cache: &Cache, key: u32) -> u32 {
    rt.sleep(600 * SECOND).await;
    let value = cache.get_or_load(&key, async || Ok::<_, ()>(Some(NEW))).await;
    value.ok().flatten().expect("the load should succeed")
}
