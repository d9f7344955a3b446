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
        let per_hour = Rate::new(1, hour).expect("a good rate");
        let builder = SharedRateLimiter::builder(node, "calls", per_hour, 10);
        builder.timeout(PATIENCE).build(rt).expect("settings").without_waiting()
    };
    let (ours, theirs) = (rate(one), rate(other));
    // The keys are on different shards of a cluster.
    for user in 0..20 {
        let user = format!("user {user}");
        let [ours, theirs] = [&ours, &theirs].map(|all| all.for_key(&user).expect("a short key"));
        ours.acquire_many(7).await.expect("it is admitted");
        let error = theirs.acquire_many(4).await.expect_err("only 3 are left");
        let after = error.retry_after().expect("it says when");
        assert!(after > hour - 5 * PATIENCE && after <= hour, "{after:?}");
        theirs.acquire_many(3).await.expect("it is admitted");
        ours.acquire().await.expect_err("none is left");
    }

    let calls = |node: &N| {
        let builder = SharedConcurrencyLimiter::builder(node, "calls", 3);
        builder.timeout(PATIENCE).build(rt).expect("settings")
    };
    let (ours, theirs) = (calls(one), calls(other));
    let two = ours.acquire_many(2).await.expect("it is admitted");
    let third = theirs.acquire().await.expect("it is admitted");
    let error = theirs.clone().without_waiting().acquire().await.expect_err("the limit is reached");
    assert!(matches!(error, AcquireError::Limited { .. }), "{error}");
    drop(two);
    drop((theirs.acquire_many(2).await.expect("they are free"), third));
}
