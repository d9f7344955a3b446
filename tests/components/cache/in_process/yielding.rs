//! Operations that complete without waiting let other tasks run, so a timeout around a loop of them fires.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use mtaio::Runtime;
use mtaio::cache::{
    CacheNode, DistributedCache, Invalidations, LayeredCache, MemoryNode, TtlCache, cached,
};
use mtaio::policy::Policy;
use mtaio::time::timeout;
use mtaio_test::{ms, on_every_real_runtime};

/// Repeats an operation that always completes immediately, until a timeout fires.
async fn ends<R: Runtime, F: Future>(rt: &R, mut operation: impl FnMut() -> F) {
    let endless = async {
        loop {
            operation().await;
        }
    };
    timeout(rt, ms(20), endless).await.expect_err("should time out");
}

async fn a_cache_in_the_process<R: Runtime>(rt: R) {
    let cache = TtlCache::<u32, u32>::builder(100).refresh_ahead(0.9).build(&rt);
    let cache = Arc::new(cache.expect("valid settings"));
    cache.insert_with_ttl(7, 70, Duration::from_secs(1_000));
    let load = || async { Ok::<_, Infallible>(1) };
    ends(&rt, || cache.get_or_load(&7, load)).await;
    ends(&rt, || cache.get_or_refresh(&7, load)).await;
    let function = cached(&cache, |key: &u32| *key, async |key: u32| Ok::<_, Infallible>(key));
    ends(&rt, || function.call(7)).await;
    let policy = Policy::builder(&rt).build().expect("valid settings");
    ends(&rt, || cache.get_or_load(&7, || policy.run(async |_| Ok::<_, String>(1)))).await;
}

async fn a_shared_cache<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    ends(&rt, || node.get(b"key")).await;
    let remote = DistributedCache::<u32, u32>::builder().namespace("mtaio").node("ada", node);
    let remote = remote.build(&rt).expect("valid settings");
    ends(&rt, || remote.insert(&7, &70)).await;
    ends(&rt, || remote.get(&7)).await;
    ends(&rt, || remote.settled()).await;
    let cache = LayeredCache::builder(&remote)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    ends(&rt, || cache.get(&7)).await;
    ends(&rt, || cache.get_or_load(&7, async || Ok::<_, Infallible>(None))).await;

    let (invalidator, mut told) = Invalidations::channel(1).expect("valid capacity");
    let endless = async {
        loop {
            invalidator.all();
            told.next().await;
        }
    };
    timeout(&rt, ms(20), endless).await.expect_err("should time out");
}

on_every_real_runtime!(a_cache_in_the_process, a_shared_cache);
