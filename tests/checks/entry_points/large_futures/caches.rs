//! Cache loads. Each runs under a policy, which needs more stack than the call alone.

use std::sync::Arc;

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, cached};
use mtaio::{Runtime, RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, assert_fits, large, runs};

use super::{MINUTE, call, default_policy};

async fn get_or_load(rt: Tokio) {
    let cache = TtlCache::<u32, u32>::new(&rt, 9).unwrap();
    let policy = default_policy(&rt);
    cache.get_or_load(&1, || policy.run(|_| call())).await.unwrap();
}

async fn get_or_load_many(rt: Tokio) {
    let cache = TtlCache::<u32, u32>::new(&rt, 9).unwrap();
    let policy = default_policy(&rt);
    cache.get_or_load_many(&[1], |_| policy.run(|_| call::<Vec<(u32, u32)>>())).await.unwrap();
}

/// Loads a key, and then reloads it once it has expired.
async fn refresh(rt: &Tokio, cache: TtlCache<u32, u32>) {
    let cache = Arc::new(cache);
    for _ in 0..2 {
        let policy = default_policy(rt);
        cache.get_or_refresh(&1, async move || policy.run(|_| call()).await).await.unwrap();
        rt.sleep(MINUTE * 2).await;
    }
    assert_eq!(runs(), 2);
}

async fn background_refresh(rt: Tokio) {
    let cache = TtlCache::builder(9).default_ttl(MINUTE).stale_while_revalidate(MINUTE * 9);
    refresh(&rt, cache.build(&rt).unwrap()).await;
}

async fn refresh_with_a_soft_timeout(rt: Tokio) {
    let cache = TtlCache::builder(9).default_ttl(MINUTE).stale_on_error(MINUTE * 9);
    refresh(&rt, cache.soft_timeout(MINUTE).build(&rt).unwrap()).await;
}

async fn refresh_with_a_load_limit(rt: Tokio) {
    let cache = TtlCache::builder(9).default_ttl(MINUTE).stale_while_revalidate(MINUTE * 9);
    refresh(&rt, cache.finish_loads_within(MINUTE).build(&rt).unwrap()).await;
}

async fn cached_function(rt: Tokio) {
    let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 9).unwrap());
    let policy = default_policy(&rt);
    let function = cached(&cache, |key: &u32| *key, async move |_| policy.run(|_| call()).await);
    function.call(1).await.unwrap();
}

fn layered(rt: &impl Runtime) -> LayeredCache<u32, u32> {
    let node = MemoryNode::new(rt, 1 << 20).unwrap();
    let shared = DistributedCache::builder()
        .namespace("mtaio")
        .node("a", node)
        .default_ttl(MINUTE)
        .build(rt)
        .unwrap();
    LayeredCache::builder(&shared).local_ttl(MINUTE).refresh_ahead(0.5).build().unwrap()
}

async fn layered_get_or_load(rt: Tokio) {
    let policy = default_policy(&rt);
    layered(&rt).get_or_load(&1, || policy.run(|_| call())).await.unwrap();
}

async fn layered_get_or_load_many(rt: Tokio) {
    let policy = default_policy(&rt);
    layered(&rt)
        .get_or_load_many(&[1], |_| policy.run(|_| call::<Vec<(u32, u32)>>()))
        .await
        .unwrap();
}

/// In the simulator, because shared values expire by the wall clock, which tokio doesn't pause.
#[test]
fn layered_get_or_refresh_fits_on_a_small_stack() {
    assert_fits(|| {
        Sim::run(0, async |rt| {
            let cache = layered(&rt);
            for _ in 0..2 {
                let policy = default_policy(&rt);
                let load = async move || policy.run(|_| large(Ok(Some(1)))).await;
                cache.get_or_refresh(&1, load).await.unwrap();
                rt.sleep(MINUTE / 4 * 3).await;
            }
            assert_eq!(runs(), 2);
        });
    });
}

on_a_small_stack!(
    get_or_load,
    get_or_load_many,
    background_refresh,
    refresh_with_a_soft_timeout,
    refresh_with_a_load_limit,
    cached_function,
    layered_get_or_load,
    layered_get_or_load_many,
);
