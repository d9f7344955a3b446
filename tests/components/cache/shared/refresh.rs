//! Background refreshes that fail, hang, are cancelled or race with a change.

use std::future::pending;

use futures_util::future::join;
use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio_sim::{Cancel, Explore, Sim};
use mtaio_test::{first_seeds, ms};

use crate::cache::shared::below;

type Cache = LayeredCache<u32, u64>;
type Loaded = Result<Option<u64>, ()>;

/// Two instances. Key 0 has the value 1, which is due for a refresh and has 49 s left.
async fn instances(rt: &Sim) -> [Cache; 2] {
    let node = MemoryNode::new(rt, 1 << 20).expect("valid settings");
    let caches = [node.client(), node].map(|node| {
        let invalidations = node.invalidations(100).expect("valid settings");
        let shared = DistributedCache::builder()
            .namespace("mtaio")
            .node("cache-1", node)
            .default_ttl(ms(100_000));
        let shared = shared.tags_of(|_, _| ["all"]).build(rt).expect("valid settings");
        let cache = LayeredCache::builder(&shared).invalidations(invalidations).absent_ttl(None);
        cache.refresh_ahead(0.5).stale_while_revalidate(ms(10_000)).build().expect("valid settings")
    });
    caches[0].insert(&0, &1).await.expect("`insert` should succeed");
    rt.sleep(ms(51_000)).await;
    caches
}

async fn read(cache: &Cache, loaded: Loaded) -> Loaded {
    cache.get_or_refresh(&0, move || async move { loaded }).await.map_err(drop)
}

#[test]
fn failed_refreshes_back_off_and_the_value_keeps_its_expiry() {
    Sim::run(0, |rt| async move {
        let [cache, _] = instances(&rt).await;
        for _ in 0..590 {
            assert_eq!(read(&cache, Err(())).await, Ok(Some(1)));
            rt.sleep(ms(100)).await;
        }
        let failures = cache.stats().local.load_failures;
        assert!((5..15).contains(&failures), "{failures} failures");
        rt.sleep(ms(1)).await;
        assert_eq!(read(&cache, Err(())).await, Err(()));
    });
}

#[test]
fn another_instance_takes_over_from_a_hung_refresh() {
    Sim::run(0, |rt| async move {
        let [a, b] = instances(&rt).await;
        assert_eq!(a.get_or_refresh(&0, pending::<Loaded>).await.ok(), Some(Some(1)));
        for _ in 0..35 {
            rt.sleep(ms(1_000)).await;
            read(&b, Ok(Some(2))).await.unwrap();
        }
        assert_eq!(a.get(&0).await.ok(), Some(Some(2)));
        rt.sleep(ms(90_000)).await;
        assert_eq!(a.stats().local.load_failures, 1, "the hung load should be dropped");
    });
}

#[test]
fn a_refresh_that_finds_no_value_removes_the_old_one() {
    Sim::run(0, |rt| async move {
        let [a, b] = instances(&rt).await;
        assert_eq!(read(&a, Ok(None)).await, Ok(Some(1)));
        rt.sleep(ms(1)).await;
        for cache in [a, b] {
            assert_eq!(read(&cache, Ok(None)).await, Ok(None));
        }
    });
}

#[test]
fn a_cancelled_refresh_is_started_again() {
    let explore = Explore::new().seeds(0..2).cancel(Cancel::AtEveryAwait("cache refresh"));
    Sim::explore(explore, |rt| async move {
        let [cache, _] = instances(&rt).await;
        for _ in 0..8 {
            let sleep = rt.sleep(ms(5));
            let load = || async {
                sleep.await;
                Loaded::Ok(Some(2))
            };
            cache.get_or_refresh(&0, load).await.unwrap();
            rt.sleep(ms(5_000)).await;
        }
        assert_eq!(cache.get(&0).await.ok(), Some(Some(2)));
    });
}

/// The model is the origin: after each change of it, the cache is told in one of four ways.
#[test]
fn no_read_returns_a_value_from_before_a_change() {
    Sim::explore(Explore::new().seeds(first_seeds(40)).allow_leaks(), |rt| async move {
        let caches = instances(&rt).await;
        let mut current = 1;
        for _ in 0..100 {
            let cache = caches[below(&rt, 2)].clone();
            let action = below(&rt, 24);
            current += u64::from(action < 4);
            match action {
                0 => cache.insert(&0, &current).await.unwrap(),
                1 => cache.remove(&0).await.unwrap(),
                2 => cache.invalidate_tag("all").await.unwrap(),
                3 => cache.clear().await.unwrap(),
                _ => {
                    let sleep = rt.sleep(ms(below(&rt, 30_000) as u64));
                    let load = move || async move {
                        sleep.await;
                        Loaded::Ok(Some(current))
                    };
                    let read = rt.spawn(async move { cache.get_or_refresh(&0, load).await.ok() });
                    assert_eq!(read.await.ok().flatten(), Some(Some(current)));
                }
            }
            rt.sleep(ms(1 + below(&rt, 40_000) as u64)).await;
        }
    });
}

/// Starts a refresh that finds the value 2 after `millis`, and returns the current value.
async fn read_slowly(rt: &Sim, cache: &Cache, millis: u64) -> Loaded {
    let rt = rt.clone();
    let load = move || async move {
        rt.sleep(ms(millis)).await;
        Loaded::Ok(Some(2))
    };
    cache.get_or_refresh(&0, load).await.map_err(drop)
}

#[test]
fn a_change_during_a_refresh_wins() {
    for delay in [0, 48_500, 50_000] {
        for change in ["remove", "tag", "clear"] {
            Sim::run(0, |rt| async move {
                let [a, b] = instances(&rt).await;
                rt.sleep(ms(delay)).await;
                a.get(&0).await.unwrap();
                let change_it = async {
                    rt.sleep(ms(700)).await;
                    match change {
                        "remove" => b.remove(&0).await.unwrap(),
                        "tag" => b.invalidate_tag("all").await.unwrap(),
                        _ => b.clear().await.unwrap(),
                    }
                };
                join(read_slowly(&rt, &a, 1_000), change_it).await.0.unwrap();
                rt.sleep(ms(1_000)).await;
                assert_eq!(a.get(&0).await.ok(), Some(None), "{change} after {delay} ms");
            });
        }
    }
}

#[test]
fn a_refresh_is_kept_if_the_old_value_expires_meanwhile() {
    Sim::run(0, |rt| async move {
        let [a, b] = instances(&rt).await;
        rt.sleep(ms(48_500)).await;
        assert_eq!(read_slowly(&rt, &a, 1_000).await, Ok(Some(1)));
        rt.sleep(ms(2_000)).await;
        assert_eq!(b.get(&0).await.ok(), Some(Some(2)));
    });
}
