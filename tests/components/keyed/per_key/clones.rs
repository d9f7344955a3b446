//! A `PerKey` keeps a component while it has clones, so that a key never has two of them.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::any::type_name;
use std::io;
use std::sync::Arc;

use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Rate, RateLimiter, ResourceLimiter,
    Window, WindowLimiter,
};
use mtaio::monitor::PolicyCounts;
use mtaio::policy::{CircuitBreaker, Policy, PolicySettings, UnlessPermanent};
use mtaio::time::timeout;
use mtaio::{ConfigError, DynRuntime, Runtime, RuntimeExt};
use mtaio_test::{in_virtual_time, ms};

in_virtual_time!(
    seeds = 5;
    every_kind_of_component_stays_until_its_last_clone_is_dropped,
    a_clone_of_a_field_keeps_its_key,
    a_pair_that_is_created_while_its_shared_half_is_busy_stays_too,
    a_component_that_all_keys_share_keeps_none_of_them,
    new_settings_do_not_count_as_a_clone,
    policies_share_a_quota_from_another_map_however_long_it_is_idle,
);

type Built<T> = Result<T, ConfigError>;

fn rate(rt: &DynRuntime) -> Built<RateLimiter> {
    RateLimiter::new(rt, Rate::per_day(1)?, 10)
}

fn permits(rt: &DynRuntime) -> Built<ConcurrencyLimiter> {
    ConcurrencyLimiter::new(rt, 1)
}

fn resource(rt: &DynRuntime) -> Built<ResourceLimiter> {
    Ok(ResourceLimiter::new(permits(rt)?, rate(rt)?))
}

fn adaptive(rt: &DynRuntime) -> Built<AdaptiveConcurrency> {
    AdaptiveConcurrency::new(rt, Adaptation::new())
}

fn breaker(rt: &DynRuntime) -> Built<CircuitBreaker> {
    CircuitBreaker::builder(rt).build()
}

fn per_key<T: InUse + 'static>(
    rt: &impl Runtime,
    make: impl Fn(&DynRuntime) -> Built<T> + Send + Sync + 'static,
) -> PerKey<u32, T> {
    PerKey::builder(rt).idle_after(ms(100)).build(move |rt, _| make(rt)).unwrap()
}

/// Looks up the key 0 until all shards have been swept, and returns how many other keys are left.
async fn left_after_idling<T>(rt: &impl Runtime, parts: &PerKey<u32, T>) -> usize {
    for _ in 0..80 {
        rt.sleep(ms(5)).await;
        parts.get(&0).unwrap();
    }
    parts.len() - 1
}

async fn assert_kept_by<T: InUse + 'static, C>(
    rt: &impl Runtime,
    make: impl Fn(&DynRuntime) -> Built<T> + Send + Sync + 'static,
    clone: fn(&T) -> C,
) {
    let parts = per_key(rt, make);
    let held = clone(&parts.get(&1).unwrap());
    assert_eq!(left_after_idling(rt, &parts).await, 1, "{} should stay", type_name::<T>());

    drop(held);
    assert_eq!(left_after_idling(rt, &parts).await, 0, "{} should go", type_name::<T>());
}

async fn every_kind_of_component_stays_until_its_last_clone_is_dropped<R: Runtime>(rt: R) {
    assert_kept_by(&rt, rate, Clone::clone).await;
    assert_kept_by(&rt, |rt| WindowLimiter::new(rt, Window::Fixed(ms(9)), 1), Clone::clone).await;
    assert_kept_by(&rt, permits, Clone::clone).await;
    assert_kept_by(&rt, adaptive, Clone::clone).await;
    assert_kept_by(&rt, resource, Clone::clone).await;
    assert_kept_by(&rt, breaker, Clone::clone).await;
    assert_kept_by(&rt, |_| Ok(PolicyCounts::new()), Clone::clone).await;
    assert_kept_by(&rt, |rt| rate(rt).map(Arc::new), Clone::clone).await;

    assert_kept_by(
        &rt,
        |rt| Policy::<()>::builder(rt).rate_limit(&rate(rt)?).build(),
        Clone::clone,
    )
    .await;
    let guarded = |rt: &DynRuntime| {
        Policy::<()>::builder(rt).breaker_with(&breaker(rt)?, |(): &()| true).build()
    };
    assert_kept_by(&rt, guarded, Clone::clone).await;
    let fixed =
        |rt: &DynRuntime| Policy::<()>::builder(rt).concurrency_limit(&permits(rt)?).build();
    assert_kept_by(&rt, fixed, Clone::clone).await;
    let adapting =
        |rt: &DynRuntime| Policy::<()>::builder(rt).concurrency_limit(&adaptive(rt)?).build();
    assert_kept_by(&rt, adapting, Clone::clone).await;
    let standard = |rt: &DynRuntime| {
        Policy::<anyhow::Error>::builder(rt)
            .settings(&PolicySettings::default(), UnlessPermanent)?
            .build()
    };
    assert_kept_by(&rt, standard, Clone::clone).await;
}

async fn a_clone_of_a_field_keeps_its_key<R: Runtime>(rt: R) {
    struct Tenant {
        shared: ConcurrencyLimiter,
        own: RateLimiter,
    }

    impl InUse for Tenant {
        fn is_in_use(&self) -> bool {
            self.shared.is_in_use() | self.own.is_in_use()
        }
    }

    let shared = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let tenant = move |rt: &DynRuntime| Ok(Tenant { shared: shared.clone(), own: rate(rt)? });
    assert_kept_by(&rt, tenant, |tenant| tenant.own.clone()).await;
    assert_kept_by(&rt, resource, |both| both.rate().clone()).await;
    assert_kept_by(&rt, |rt| Ok((breaker(rt)?, permits(rt)?)), |pair| pair.1.clone()).await;
}

async fn a_pair_that_is_created_while_its_shared_half_is_busy_stays_too<R: Runtime>(rt: R) {
    let shared = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let permit = shared.try_acquire_owned().unwrap();
    let parts = per_key(&rt, move |rt| Ok((shared.clone(), rate(rt)?)));
    let _held = parts.get(&1).unwrap().1.clone();

    drop(permit);
    assert_eq!(left_after_idling(&rt, &parts).await, 1);
}

async fn a_component_that_all_keys_share_keeps_none_of_them<R: Runtime>(rt: R) {
    let shared = ConcurrencyLimiter::new(&rt, 1).unwrap();
    let parts = per_key(&rt, move |_| Ok(shared.clone()));
    let _clones = [1, 2, 3].map(|key| ConcurrencyLimiter::clone(&parts.get(&key).unwrap()));
    assert_eq!(left_after_idling(&rt, &parts).await, 0);
}

async fn new_settings_do_not_count_as_a_clone<R: Runtime>(rt: R) {
    let policies = per_key(&rt, |rt| {
        let (rate, permits) = (rate(rt)?, permits(rt)?);
        let policy = Policy::<anyhow::Error>::builder(rt)
            .settings(&PolicySettings::default(), UnlessPermanent)?;
        policy.rate_limit(&rate).concurrency_limit(&permits).build()
    });
    let new = PolicySettings { timeout: Some(ms(50)), ..PolicySettings::default() };
    policies.get(&1).unwrap().apply(&new).unwrap();
    assert_eq!(left_after_idling(&rt, &policies).await, 0);
}

async fn policies_share_a_quota_from_another_map_however_long_it_is_idle<R: Runtime>(rt: R) {
    let quotas = per_key(&rt, rate);
    let of_tenants = quotas.clone();
    let routes: PerKey<u32, Policy<io::Error>> =
        per_key(&rt, move |rt| Policy::builder(rt).rate_limit(&*of_tenants.get(&1)?).build());
    let _first = routes.get(&1).unwrap();
    left_after_idling(&rt, &quotas).await;

    let mut admitted = 0;
    for route in [1, 2].repeat(20) {
        let policy = routes.get(&route).unwrap();
        let call = timeout(&rt, ms(1), policy.run(async |_| Ok(())));
        admitted += u32::from(matches!(call.await, Ok(Ok(()))));
    }
    assert_eq!(admitted, 10);
}
