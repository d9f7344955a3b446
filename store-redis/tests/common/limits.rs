//! A scenario for shared limits that every client has to pass.

use std::time::Duration;

use mtaio::Retryable;
use mtaio::limit::{AcquireError, Rate};
use mtaio_redis::ScriptNode;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_runtime::Runtime;

use super::hosts::PATIENCE;

/// `one` and `other` are clients of the same server or cluster, where these limits don't exist yet.
pub async fn limits_are_shared<R: Runtime, N: ScriptNode + Clone>(rt: &R, one: &N, other: &N) {
    let hour = Duration::from_secs(3_600);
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

    let calls = |node: &N| {
        let builder = SharedConcurrencyLimiter::builder(node, "calls", 3);
        builder.timeout(PATIENCE).build(rt).expect("valid settings")
    };
    let (ours, theirs) = (calls(one), calls(other));
    let two = ours.acquire_many(2).await.expect("should be admitted");
    let third = theirs.acquire().await.expect("should be admitted");
    let error =
        theirs.clone().without_waiting().acquire().await.expect_err("the limit should be reached");
    assert!(matches!(error, AcquireError::Limited { .. }), "{error}");
    drop(two);
    drop((theirs.acquire_many(2).await.expect("should be admitted"), third));
}
