//! A `PerKey` remembers an idle key's quota, however its component holds the limiter.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "these are tests")]

use std::time::Duration;

use futures_util::stream;
use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{
    ConcurrencyLimiter, MAX_PAUSE, Metered, Rate, RateLimiter, ResourceLimiter, Window,
    WindowLimiter,
};
use mtaio::policy::{Limit, OnlyRetryable, Policy, PolicySettings};
use mtaio::time::Deadline;
use mtaio::{ConfigError, DynRuntime, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::Sim;

type Busy = RetryAfter;
type Tenant = Policy<Busy>;
type Make<T> = fn(&DynRuntime) -> Result<T, ConfigError>;

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// 100 calls a day.
fn quota(rt: &impl Runtime) -> Result<WindowLimiter, ConfigError> {
    WindowLimiter::new(rt, Window::Sliding(DAY), 100)
}

/// A burst of 100, and then too few calls to show within an hour.
fn bucket(rt: &impl Runtime) -> Result<RateLimiter, ConfigError> {
    RateLimiter::new(rt, Rate::per_day(10)?, 100)
}

fn paused<P: Metered + Clone>(rt: &DynRuntime, quota: &P) -> Result<Tenant, ConfigError> {
    let policy = Policy::builder(rt).rate_limit(quota).pause_on_retry_after(quota, MAX_PAUSE);
    policy.build()
}

fn per_key<T: InUse + 'static>(
    rt: &Sim,
    make: impl Fn(&DynRuntime) -> Result<T, ConfigError> + Send + Sync + 'static,
) -> PerKey<String, T> {
    PerKey::builder(rt).build(move |rt, _| make(rt)).unwrap()
}

/// Lets time pass, while the lookups of another key evict the idle ones.
async fn idle<T>(rt: &Sim, parts: &PerKey<String, T>, time: Duration) {
    let end = rt.now() + time;
    while rt.now() < end {
        rt.sleep(Duration::from_secs(5)).await;
        parts.get("other").unwrap();
    }
}

async fn is_admitted(rt: &Sim, policy: &Tenant) -> bool {
    let call = policy.run(async |_| Ok(()));
    matches!(Deadline::after(rt, Duration::from_millis(1)).run(rt, call).await, Ok(Ok(())))
}

/// Checks that four bursts share one quota of 100, and that the key is evicted once that is back.
fn keeps_the_quota<T: InUse + 'static>(make: Make<T>, call: impl AsyncFn(&Sim, &T) -> bool) {
    Sim::run(0, async |rt| {
        let tenants = per_key(&rt, make);
        let mut admitted = 0;
        for _ in 0..4 {
            for _ in 0..110 {
                admitted += u32::from(call(&rt, &tenants.get("ada").unwrap()).await);
            }
            idle(&rt, &tenants, 15 * MINUTE).await;
        }
        assert_eq!(admitted, 100);

        rt.sleep(10 * DAY).await;
        idle(&rt, &tenants, 15 * MINUTE).await;
        assert_eq!(tenants.len(), 1, "the key should be evicted once its quota is back");
    });
}

#[test]
fn a_quota_that_is_also_paused_is_kept() {
    keeps_the_quota(|rt| paused(rt, &quota(rt)?), is_admitted);
    keeps_the_quota(|rt| paused(rt, &bucket(rt)?), is_admitted);
}

#[test]
fn a_quota_in_stages_inside_and_outside_the_settings_is_kept() {
    let make: Make<Tenant> = |rt| {
        let quota = quota(rt)?;
        let settings = PolicySettings::default();
        let policy = Policy::builder(rt).rate_limit(&quota);
        let policy = policy
            .settings(&settings, OnlyRetryable)?
            .pause_on_retry_after(&quota, MINUTE)
            .pause_on_retry_after(&quota, MAX_PAUSE);
        policy.build()
    };
    keeps_the_quota(make, is_admitted);
}

#[test]
fn the_rate_of_a_resource_limiter_is_kept() {
    let make: Make<Tenant> = |rt| {
        let both = ResourceLimiter::new(ConcurrencyLimiter::new(rt, 4)?, bucket(rt)?);
        let policy = Policy::builder(rt).limit(Limit::new(&both));
        policy.pause_on_retry_after(both.rate(), MAX_PAUSE).build()
    };
    keeps_the_quota(make, is_admitted);
}

#[test]
fn a_quota_that_two_policies_of_one_key_share_is_kept() {
    struct Api {
        reads: Tenant,
        writes: Tenant,
    }

    impl InUse for Api {
        fn is_in_use(&self) -> bool {
            self.reads.is_in_use() || self.writes.is_in_use()
        }
    }

    let make: Make<Api> = |rt| {
        let quota = quota(rt)?;
        Ok(Api { reads: paused(rt, &quota)?, writes: paused(rt, &quota)? })
    };
    keeps_the_quota(make, async |rt, api| is_admitted(rt, &api.writes).await);
}

#[test]
fn a_retry_after_of_an_hour_is_kept() {
    let makes: [Make<Tenant>; 2] = [
        |rt| paused(rt, &RateLimiter::new(rt, Rate::per_second(10)?, 10)?),
        |rt| paused(rt, &WindowLimiter::new(rt, Window::Fixed(MINUTE), 10)?),
    ];
    for make in makes {
        Sim::run(0, async |rt| {
            let tenants = per_key(&rt, make);
            let busy = async |_| Err::<(), _>(RetryAfter::new(60 * MINUTE, "status 429"));
            tenants.get("ada").unwrap().run(busy).await.unwrap_err();

            idle(&rt, &tenants, 59 * MINUTE).await;
            assert!(!is_admitted(&rt, &tenants.get("ada").unwrap()).await);
            idle(&rt, &tenants, 2 * MINUTE).await;
            assert!(is_admitted(&rt, &tenants.get("ada").unwrap()).await);
        });
    }
}

#[test]
fn a_suspended_limiter_is_kept() {
    Sim::run(0, async |rt| {
        let limiters = per_key(&rt, bucket);
        limiters.get("ada").unwrap().suspend_for(60 * MINUTE);
        idle(&rt, &limiters, 59 * MINUTE).await;
        assert!(limiters.get("ada").unwrap().try_acquire().is_err());
    });
}

/// The stream has a handle to the limiter too, for an error midway.
#[test]
fn a_quota_is_kept_while_a_stream_is_open() {
    Sim::run(0, async |rt| {
        let tenants = per_key(&rt, |rt| {
            let quota = RateLimiter::new(rt, Rate::per_day(1)?, 1)?;
            Policy::builder(rt).rate_limit(&quota).pause_on_retry_after(&quota, MAX_PAUSE).build()
        });
        let open = async |_| Ok::<_, Busy>(stream::iter([Ok::<_, Busy>(1), Ok(2)]));
        let stream = tenants.get("ada").unwrap().run_stream(open).await.unwrap();

        idle(&rt, &tenants, 15 * MINUTE).await;
        assert_eq!(tenants.len(), 2);
        drop(stream);
        idle(&rt, &tenants, 15 * MINUTE).await;
        assert_eq!(tenants.len(), 2);
    });
}

#[test]
fn keys_that_share_a_quota_are_evicted() {
    Sim::run(0, async |rt| {
        let shared = quota(&rt).unwrap();
        let tenants = per_key(&rt, move |rt| paused(rt, &shared));
        for tenant in ["ada", "bob"] {
            assert!(is_admitted(&rt, &tenants.get(tenant).unwrap()).await);
        }
        idle(&rt, &tenants, 15 * MINUTE).await;
        assert_eq!(tenants.len(), 1);
    });
}

/// One handle outside is enough, even if the component is asked twice.
#[test]
fn a_key_whose_quota_is_stored_elsewhere_is_evicted() {
    Sim::run(0, async |rt| {
        let stored = quota(&rt).unwrap();
        let is_in_use = |policy: &Tenant| [policy, policy].iter().any(|one| one.is_in_use());
        let tenants = PerKey::<String, _>::builder(&rt).build_with(is_in_use, move |rt, key| {
            match key.map(String::as_str) {
                Some("ada") => paused(rt, &stored),
                _ => paused(rt, &quota(rt)?),
            }
        });
        let tenants = tenants.unwrap();
        assert!(is_admitted(&rt, &tenants.get("ada").unwrap()).await);
        idle(&rt, &tenants, 15 * MINUTE).await;
        assert_eq!(tenants.len(), 1);
    });
}
