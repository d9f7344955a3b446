//! A scenario for shared limits that every client has to pass.

use std::assert_matches;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use mtaio::Retryable;
use mtaio::limit::{AcquireError, Limiter, Rate};
use mtaio_redis::ScriptNode;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_runtime::Runtime;

use super::hosts::PATIENCE;

/// `one` and `other` are clients of the same server or cluster, where these limits don't exist yet.
pub async fn limits_are_shared<R: Runtime, N: ScriptNode + Clone>(rt: &R, one: &N, other: &N) {
    let hour = Duration::from_hours(1);
    let rate = |node: &N| {
        let per_hour = Rate::new(1, hour).expect("valid rate");
        let builder = SharedRateLimiter::builder(node, "calls", per_hour, 10);
        builder.timeout(PATIENCE).build(rt).expect("valid settings").without_waiting()
    };
    let (ours, theirs) = (rate(one), rate(other));
    // The keys are on different shards of a cluster.
    for user in 0..20 {
        let user = format!("user {user}");
        let [ours, theirs] = [&ours, &theirs].map(|all| all.for_key(&user).expect("valid key"));
        ours.acquire_many(7).await.expect("should be admitted");
        let error = theirs.acquire_many(4).await.expect_err("the limit should be reached");
        let after = error.retry_after().expect("expected a retry delay");
        assert!(after > hour - 5 * PATIENCE && after <= hour, "{after:?}");
        theirs.acquire_many(3).await.expect("should be admitted");
        ours.acquire().await.expect_err("the limit should be reached");
    }

    // A plan has its own burst, and the tokens that were taken still count.
    let per_hour = Rate::new(1, hour).expect("valid rate");
    let plan = |all: &SharedRateLimiter| all.for_key_with("user 0", per_hour, 50).expect("valid");
    plan(&ours).acquire_many(40).await.expect("should be admitted");
    plan(&theirs).acquire().await.expect_err("the limit should be reached");

    // A request that names an older plan doesn't refill the bucket.
    let older = ours.for_key_with("user 0", per_hour, 1).expect("valid");
    older.acquire().await.expect_err("the limit should be reached");
    plan(&ours).acquire().await.expect_err("the bucket should still be empty");

    let calls = |node: &N| {
        let builder = SharedConcurrencyLimiter::builder(node, "calls", 3);
        builder.ttl(2 * PATIENCE).timeout(PATIENCE).build(rt).expect("valid settings")
    };
    let (ours, theirs) = (calls(one), calls(other));
    let two = ours.acquire_many(2).await.expect("should be admitted");
    let third = theirs.acquire().await.expect("should be admitted");
    let error =
        theirs.clone().without_waiting().acquire().await.expect_err("the limit should be reached");
    assert_matches!(error, AcquireError::Limited { .. });
    drop(two);
    drop((theirs.acquire_many(2).await.expect("should be admitted"), third));
}

/// Runs a `buffered` loop whose body uses the same limiter, on each kind of limiter.
pub async fn buffered_loops_finish<R: Runtime, N: ScriptNode + Clone>(
    rt: &R,
    node: &N,
) -> Result<(), mtaio::Error> {
    let rate = SharedRateLimiter::builder(node, "pages", Rate::per_second(1_000)?, 100);
    buffered_loop(&rate.timeout(PATIENCE).build(rt)?).await?;

    let permits = SharedConcurrencyLimiter::builder(node, "pages", 100);
    buffered_loop(&permits.ttl(2 * PATIENCE).timeout(PATIENCE).build(rt)?).await
}

async fn buffered_loop(limiter: &impl Limiter) -> Result<(), mtaio::Error> {
    let fetch = async |page| {
        // The first page is cached, and arrives while the others wait for the limiter.
        if page == 0 {
            smol::future::yield_now().await;
        } else {
            limiter.acquire_many(1).await?;
        }
        Ok::<_, AcquireError>(page)
    };

    let mut saved = Vec::new();
    let mut pages = stream::iter(0..10).map(fetch).buffered(4);
    while let Some(page) = pages.next().await {
        let _permit = limiter.acquire_many(1).await?;
        saved.push(page?);
    }
    assert_eq!(saved, Vec::from_iter(0..10));
    Ok(())
}
