//! One component per key: created once, shared beyond the key limit, and removed when idle.

#![allow(clippy::expect_used, clippy::unwrap_used, unreachable_pub, reason = "these are tests")]

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use allocation_counter::measure;
use mtaio::keyed::{InUse, PerKey};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{BreakerState, CircuitBreaker, Policy, PolicyError};
use mtaio::{ConfigError, DynRuntime, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

/// Components numbered in creation order. The one without a key is number 0.
fn numbered<R: Runtime>(rt: &R, max_keys: usize) -> PerKey<String, usize> {
    let made = AtomicUsize::new(0);
    PerKey::builder(rt)
        .max_keys(max_keys)
        .idle_after(ms(100))
        .build_with(|_| false, move |_, _| Ok(made.fetch_add(1, Ordering::Relaxed)))
        .unwrap()
}

/// Looks a key up until all shards have been swept. Returns the number of keys that are left.
async fn sweep<R: Runtime, T>(rt: &R, parts: &PerKey<String, T>) -> usize {
    for _ in 0..50 {
        rt.sleep(ms(5)).await;
        parts.get("live").unwrap();
    }
    parts.len()
}

async fn a_key_keeps_its_component<R: Runtime>(rt: R) {
    let parts = numbered(&rt, 100);
    assert!(parts.is_empty());
    assert_eq!(
        (*parts.get("ada").unwrap(), *parts.get("bob").unwrap(), *parts.get("ada").unwrap()),
        (1, 2, 1)
    );
    assert_eq!(parts.get("bob").unwrap().key().unwrap(), "bob");
    let mut all: Vec<_> = parts.clone().all_parts().iter().skip(1).map(|part| **part).collect();
    all.sort_unstable();
    assert_eq!((all, parts.len()), (vec![1, 2], 2));
}

async fn idle_keys_are_evicted_unless_they_are_in_use<R: Runtime>(rt: R) {
    let parts = numbered(&rt, 100);
    let held = parts.get("held").unwrap();
    parts.get("idle").unwrap();
    assert_eq!(sweep(&rt, &parts).await, 2);
    assert_eq!(*parts.get("held").unwrap(), *held);
    // Its idle time counts from when it was last held.
    drop(held);
    parts.get("held").unwrap();
    assert_eq!(parts.len(), 2);
    assert_eq!(sweep(&rt, &parts).await, 1);
}

async fn keys_beyond_the_limit_share_a_limiter<R: Runtime>(rt: R) {
    let made = AtomicU32::new(1);
    let parts = PerKey::<String, _>::builder(&rt)
        .max_keys(2)
        .idle_after(ms(100))
        .build(move |rt, _| ConcurrencyLimiter::new(rt, made.fetch_add(1, Ordering::Relaxed)))
        .unwrap();
    let number = |key| parts.get(key).unwrap().limit() - 1;

    assert_eq!(["a", "b", "c", "d"].map(number), [1, 2, 0, 0]);
    assert_eq!((parts.get("c").unwrap().key(), parts.len()), (None, 2));
    assert_eq!(number("a"), 1, "existing keys should keep their component");
    sweep(&rt, &parts).await;
    assert_ne!(number("c"), 0, "idle keys should be evicted");
}

async fn tasks_share_the_component_of_a_key<R: Runtime>(rt: R) {
    let parts = numbered(&rt, 100);
    let tasks = [0; 8].map(|_| {
        let parts = parts.clone();
        rt.spawn(async move { parts.get("one").unwrap() })
    });
    let mut first = None;
    for task in tasks {
        let part = task.await.unwrap();
        assert_eq!(*part, **first.get_or_insert(part.clone()));
    }
    assert_eq!(parts.len(), 1);
}

fn per_key<R: Runtime, T: InUse + 'static>(
    rt: &R,
    make: impl Fn(&DynRuntime) -> Result<T, ConfigError> + Send + Sync + 'static,
) -> PerKey<String, T> {
    PerKey::builder(rt).idle_after(ms(100)).build(move |rt, _| make(rt)).unwrap()
}

/// An open breaker, a held permit, a waiting caller or missing tokens keep an idle key's component alive.
async fn components_in_use_are_not_evicted<R: Runtime>(rt: R) {
    let breaker = |rt: &DynRuntime| CircuitBreaker::builder(rt).window(1).open_for(LONG).build();
    let breakers = per_key(&rt, breaker);
    let policies: PerKey<_, Policy<()>> = per_key(&rt, move |rt| {
        let policy = Policy::builder(rt).breaker(&breaker(rt)?).timeout(LONG);
        policy.build()
    });
    let permits = per_key(&rt, |rt| ConcurrencyLimiter::new(rt, 1));
    let rates = per_key(&rt, |rt| RateLimiter::new(rt, Rate::per_day(1)?, 1));
    assert!(breakers.get("used").unwrap().run(async { Err::<(), _>(()) }).await.is_err());
    assert!(policies.get("used").unwrap().run(async |_| Err::<(), _>(())).await.is_err());
    let permit = permits.get("used").unwrap().try_acquire_owned().unwrap();
    let queue = (*permits.get("used").unwrap()).clone();
    let waiting = rt.spawn(async move { queue.acquire().await.map(drop) });
    rates.get("used").unwrap().try_acquire().unwrap();

    let keys = async || {
        for _ in 0..50 {
            rt.sleep(ms(5)).await;
            let _live = (breakers.get("live").unwrap(), policies.get("live").unwrap());
            let _live = (permits.get("live").unwrap(), rates.get("live").unwrap());
        }
        [breakers.len(), policies.len(), permits.len(), rates.len()]
    };
    assert_eq!(keys().await, [2; 4]);
    assert_eq!(breakers.get("used").unwrap().state(), BreakerState::Open);
    assert_matches!(
        policies.get("used").unwrap().run(async |_| Ok(())).await,
        Err(PolicyError::Open(_))
    );
    assert!(rates.get("used").unwrap().try_acquire().is_err());

    breakers.get("used").unwrap().reset();
    drop(permit);
    waiting.await.unwrap().unwrap();
    assert_eq!(keys().await, [1, 2, 1, 2]);
}

on_every_runtime!(seeds = 10; tasks_share_the_component_of_a_key);

in_virtual_time!(
    seeds = 10;
    a_key_keeps_its_component,
    idle_keys_are_evicted_unless_they_are_in_use,
    keys_beyond_the_limit_share_a_limiter,
    components_in_use_are_not_evicted,
);

/// A host that is down and no longer called is eventually forgotten.
#[test]
fn an_open_breaker_is_evicted_once_it_would_admit_a_probe() {
    Sim::run(0, |rt| async move {
        let breakers = per_key(&rt, move |rt| {
            CircuitBreaker::builder(rt).window(1).open_for(Duration::from_mins(1)).build()
        });
        breakers.get("down").unwrap().try_begin().unwrap().failure();
        rt.sleep(Duration::from_secs(59)).await;
        assert_eq!(sweep(&rt, &breakers).await, 2);
        rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(sweep(&rt, &breakers).await, 1);
    });
}

/// Otherwise an idle client would get a full bucket again. A limiter that all keys share keeps none of them.
#[test]
fn a_policy_is_not_evicted_until_its_own_bucket_is_full() {
    Sim::run(0, |rt| async move {
        let own = per_key(&rt, |rt| {
            let rate = RateLimiter::new(rt, Rate::per_day(1)?, 1)?;
            Policy::builder(rt).rate_limit(&rate).build()
        });
        own.get("used").unwrap().run(async |_| Ok::<_, ()>(())).await.unwrap();
        assert_eq!(sweep(&rt, &own).await, 2);

        let rate = RateLimiter::new(&rt, Rate::per_day(1).unwrap(), 1).unwrap();
        let shared = per_key(&rt, move |rt| Policy::builder(rt).rate_limit(&rate).build());
        shared.get("used").unwrap().run(async |_| Ok::<_, ()>(())).await.unwrap();
        assert_eq!(sweep(&rt, &shared).await, 1);
    });
}

#[test]
fn a_key_whose_component_cannot_be_built_gets_the_error() {
    Sim::run(0, |rt| async move {
        let limits = PerKey::<u32, _>::builder(&rt)
            .build(|rt, limit| ConcurrencyLimiter::new(rt, limit.copied().unwrap_or(7)))
            .unwrap();
        assert_eq!(limits.get(&3).unwrap().limit(), 3);
        for _ in 0..100 {
            assert_eq!(limits.get(&0).unwrap_err().field(), "limit");
        }
        assert_eq!(limits.len(), 1);

        let refused = PerKey::<u32, _>::builder(&rt)
            .build_with(|(): &()| false, |_, _| Err(ConfigError::new("limit", "0", "1 or more")));
        assert_eq!(refused.unwrap_err().field(), "limit");
    });
}

#[test]
fn a_known_key_costs_no_allocation() {
    Sim::run(0, |rt| async move {
        let parts = numbered(&rt, 100);
        parts.get("ada").unwrap();
        assert_eq!(measure(|| drop(parts.get("ada").unwrap())).count_total, 0);
    });
}

#[test]
#[ignore = "slow"]
fn keys_that_come_and_go_leave_no_memory_behind() {
    Sim::run(0, |rt| async move {
        let shared = Arc::new(());
        let part = Arc::clone(&shared);
        let parts = PerKey::<u64, _>::builder(&rt)
            .max_keys(50_000)
            .idle_after(Duration::from_secs(1))
            .build_with(|_| false, move |_, _| Ok(Arc::clone(&part)))
            .unwrap();
        let mut most = 0;
        let (mut taken, mut key) = (0, 0);
        for _ in 0..200 {
            taken += measure(|| {
                for _ in 0..1_000 {
                    key += 1;
                    parts.get(&key).unwrap();
                }
            })
            .bytes_current;
            most = most.max(parts.len());
            rt.sleep(ms(50)).await;
        }
        assert!((20_000..=50_000).contains(&most), "{most} keys");
        for _ in 0..1_000 {
            rt.sleep(ms(20)).await;
            taken += measure(|| drop(parts.get(&0).unwrap())).bytes_current;
        }
        assert_eq!((parts.len(), Arc::strong_count(&shared)), (1, 4));
        assert!(taken < 10_000, "{taken} bytes are left");
    });
}
