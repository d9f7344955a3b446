//! Policies, their stages on their own, endpoints and batchers.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use mtaio::TtlCache;
use mtaio::batch::{BatchWriter, Batcher, Debouncer};
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate, RateLimiter};
use mtaio::policy::{Always, PolicyError, PolicySettings, Retry, Verdict};
use mtaio::policy::{CircuitBreaker, Cost, Endpoints, Fallback, Hedge, Policy};
use mtaio_test::on_a_small_stack;
use mtaio_test::stack::{Tokio, large, runs};

use super::{MINUTE, call, default_policy, flaky};

/// A policy with every kind of stage.
pub(super) fn full_policy(rt: &Tokio) -> Policy<anyhow::Error> {
    Policy::builder(rt)
        .deadline(MINUTE * 9)
        .retry(Retry::builder().any_error().build().unwrap())
        .hedge(Hedge::after(MINUTE).unwrap())
        .breaker(&CircuitBreaker::builder(rt).build().unwrap())
        .rate_limit(&RateLimiter::new(rt, Rate::per_second(9).unwrap(), 9).unwrap())
        .concurrency_limit(&ConcurrencyLimiter::new(rt, 9).unwrap())
        .timeout(MINUTE * 2)
        .build()
        .unwrap()
}

async fn run(rt: Tokio) {
    default_policy(&rt).run(flaky).await.unwrap();
}

async fn run_local(rt: Tokio) {
    default_policy(&rt).run_local(flaky).await.unwrap();
}

async fn wrap(rt: Tokio) {
    default_policy(&rt).wrap(|()| call::<u32>())(()).await.unwrap();
}

async fn every_stage(rt: Tokio) {
    Fallback::value(0).run(full_policy(&rt).run(flaky)).await.unwrap();
    assert_eq!(runs(), 2);
}

async fn behind_a_cache_and_a_keyed_limiter(rt: Tokio) {
    let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 9).unwrap());
    let rate = KeyedRateLimiter::<u32>::new(&rt, Rate::per_second(9).unwrap(), 9).unwrap();
    let policy = Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap());
    let policy = policy.timeout(MINUTE).build().unwrap();
    let load = || async {
        rate.acquire(&1).await.unwrap();
        policy.run(|_| large(Ok::<u32, String>(0))).await
    };
    cache.get_or_load(&1, load).await.unwrap();
}

async fn metered_stages(rt: Tokio) {
    let tokens = RateLimiter::new(&rt, Rate::per_second(9).unwrap(), 9).unwrap();
    let verdict = |_: &anyhow::Error| Verdict::Again;
    let policy = Policy::builder(&rt).settings(&PolicySettings::default(), Always).unwrap();
    let policy = policy.pause_on_retry_after_with(&tokens, MINUTE, verdict).cost_limit(&tokens);
    policy.build().unwrap().with_cost(&Cost::new(1)).run(flaky).await.unwrap();
}

async fn stream_opening(rt: Tokio) {
    let policy = default_policy(&rt);
    let items = policy.run_stream(|_| large(Ok(stream::iter([Ok(())])))).await.unwrap();
    assert_eq!(items.count().await, 1);
}

async fn stream_items(rt: Tokio) {
    let policy = Policy::builder(&rt)
        .retry(Retry::builder().any_error().build().unwrap())
        .idle_timeout(MINUTE);
    let policy = policy.build().unwrap();
    let open = async |_| Ok(stream::iter(0..2).then(|_| call::<()>()));
    let items = policy.run_stream(open).await.unwrap();
    assert_eq!(items.count().await, 2);
}

async fn retry(rt: Tokio) {
    Retry::builder().any_error().build().unwrap().run(&rt, flaky).await.unwrap();
}

async fn retry_wrap(rt: Tokio) {
    Retry::builder().any_error().build().unwrap().wrap(&rt, |()| call::<()>())(()).await.unwrap();
}

async fn breaker(rt: Tokio) {
    CircuitBreaker::builder(&rt).build().unwrap().run(call::<()>()).await.unwrap();
}

async fn breaker_wrap(rt: Tokio) {
    CircuitBreaker::builder(&rt).build().unwrap().wrap(|()| call::<()>())(()).await.unwrap();
}

async fn hedge(rt: Tokio) {
    Hedge::after(MINUTE).unwrap().run(&rt, |_| call::<()>()).await.unwrap();
}

async fn hedge_wrap(rt: Tokio) {
    Hedge::after(MINUTE).unwrap().wrap(&rt, |()| call::<()>())(()).await.unwrap();
}

async fn fallback(_: Tokio) {
    Fallback::value(1).run(call()).await.unwrap();
}

async fn fallback_wrap(_: Tokio) {
    Fallback::value(1).wrap(|()| call())(()).await.unwrap();
}

async fn fallback_function(rt: Tokio) {
    let fallback = Fallback::with(|_: PolicyError<()>| large(Ok(())));
    let policy = Policy::builder(&rt).timeout(MINUTE).build().unwrap();
    fallback.run(policy.run(|_| large(Err(())))).await.unwrap();
    assert_eq!(runs(), 2);
}

fn hosts(rt: &Tokio) -> Endpoints<&'static str> {
    Endpoints::in_order(["a", "b"]).timeout(MINUTE).build(rt).unwrap()
}

async fn endpoints(rt: Tokio) {
    hosts(&rt).run(&default_policy(&rt), |_, attempt| flaky(attempt)).await.unwrap();
}

async fn endpoints_local(rt: Tokio) {
    hosts(&rt).run_local(&default_policy(&rt), |_, attempt| flaky(attempt)).await.unwrap();
}

async fn endpoints_stream(rt: Tokio) {
    let open = |_, _| large(Ok(stream::iter([Ok(())])));
    let items = hosts(&rt).run_stream(&default_policy(&rt), open).await.unwrap();
    assert_eq!(items.count().await, 1);
}

async fn endpoints_stream_items(rt: Tokio) {
    let open = async |_, _| Ok(stream::iter(0..2).then(|_| call::<()>()));
    let items = hosts(&rt).run_stream(&default_policy(&rt), open).await.unwrap();
    assert_eq!(items.count().await, 2);
}

async fn batcher(rt: Tokio) {
    let batcher = Batcher::builder_in_order(&rt, |_: Vec<()>| large(vec![Ok::<(), ()>(())]));
    batcher.build().unwrap().call(()).await.unwrap();
}

async fn keyed_batcher(rt: Tokio) {
    let batcher = Batcher::builder_keyed(&rt, |_: Vec<u32>| call::<Vec<(u32, u32)>>());
    batcher.build().unwrap().call(1).await.unwrap();
}

async fn debouncer(rt: Tokio) {
    let debouncer = Debouncer::builder(&rt, MINUTE, None).build(|_: (u32, u32)| call()).unwrap();
    debouncer.put(1, 1).unwrap();
    assert!(debouncer.shutdown(MINUTE).await.is_empty());
}

async fn batch_writer(rt: Tokio) {
    let writer = BatchWriter::builder(&rt, 1).build(|_: Vec<u32>| call(), |_| false).unwrap();
    writer.put(1).await.unwrap();
    writer.write(2, MINUTE).await.unwrap();
    writer.shutdown(MINUTE).await.unwrap();
}

on_a_small_stack!(
    run,
    run_local,
    wrap,
    every_stage,
    behind_a_cache_and_a_keyed_limiter,
    metered_stages,
    stream_opening,
    stream_items,
    retry,
    retry_wrap,
    breaker,
    breaker_wrap,
    hedge,
    hedge_wrap,
    fallback,
    fallback_wrap,
    fallback_function,
    endpoints,
    endpoints_local,
    endpoints_stream,
    endpoints_stream_items,
    batcher,
    keyed_batcher,
    debouncer,
    batch_writer,
);
