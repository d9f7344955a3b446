//! A `PerKey` evicts idle keys that share a policy, however busy its limiter is.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "these are tests")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{MAX_PAUSE, Rate, RateLimiter};
use mtaio::policy::Policy;
use mtaio::{RetryAfter, RuntimeExt};
use mtaio_sim::Sim;

const TENANTS: u32 = 1_000;

/// Too slow to refill within a test.
fn slow() -> Rate {
    Rate::per_day(1).unwrap()
}

/// The policy holds the only handles to its limiter.
fn paused(rt: &Sim) -> Policy<RetryAfter> {
    let quota = RateLimiter::new(rt, slow(), 100).unwrap();
    Policy::builder(rt).rate_limit(&quota).pause_on_retry_after(&quota, MAX_PAUSE).build().unwrap()
}

/// Creates all tenants, and returns how many are left after 15 idle minutes.
async fn left_after_idling<T: InUse + 'static>(
    rt: &Sim,
    make: impl Fn(u32) -> T + Send + Sync + 'static,
) -> usize {
    let make = move |_: &_, key: Option<&u32>| Ok(make(key.copied().unwrap_or_default()));
    let tenants = PerKey::<u32, T>::builder(rt).build(make).unwrap();
    for tenant in 0..TENANTS {
        tenants.get(&tenant).unwrap();
    }

    // The lookups of another key do the evicting.
    for _ in 0..900 {
        rt.sleep(Duration::from_secs(1)).await;
        tenants.get(&TENANTS).unwrap();
    }
    tenants.len() - 1
}

#[test]
fn keys_that_share_a_policy_are_evicted() {
    Sim::run(0, async |rt| {
        let shared = Arc::new(paused(&rt));
        shared.run(async |_| Ok(())).await.unwrap();
        assert_eq!(left_after_idling(&rt, move |_| Arc::clone(&shared)).await, 0);
    });
}

/// The component for keys beyond the limit has only the first tier's policy.
#[test]
fn few_keys_stay_for_the_policy_of_a_tier() {
    Sim::run(0, async |rt| {
        let tiers = [Arc::new(paused(&rt)), Arc::new(paused(&rt))];
        for tier in &tiers {
            tier.run(async |_| Ok(())).await.unwrap();
        }
        let left = left_after_idling(&rt, move |key| Arc::clone(&tiers[key as usize % 2])).await;
        assert!(left <= 64, "{left} keys are left");
    });
}

#[test]
fn a_stream_of_one_clone_of_a_policy_does_not_keep_the_others() {
    Sim::run(0, async |rt| {
        let quota = RateLimiter::new(&rt, slow(), 100).unwrap();
        let template = Policy::builder(&rt).pause_on_retry_after(&quota, MAX_PAUSE);
        let template = template.build().unwrap();
        let open = async |_| Ok::<_, RetryAfter>(stream::iter([Ok::<_, RetryAfter>(1), Ok(2)]));
        let _stream = template.run_stream(open).await.unwrap();

        assert_eq!(left_after_idling(&rt, move |_| template.clone()).await, 0);
    });
}
