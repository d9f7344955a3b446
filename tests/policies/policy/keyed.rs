//! A rate for each key, as a stage of a policy.

use std::sync::Arc;

use mtaio::Runtime;
use mtaio::cache::TtlCache;
use mtaio::limit::{KeyedRateLimiter, Rate};
use mtaio::policy::{BoxPolicy, BreakerConfig, CircuitBreaker, Policy, PolicyError, Retry};
use mtaio_test::{LONG, ms, on_every_runtime};

fn tenants<R: Runtime>(rt: &R, burst: u32) -> KeyedRateLimiter<String> {
    KeyedRateLimiter::new(rt, Rate::per_second(20).unwrap(), burst).unwrap()
}

async fn each_key_has_its_own_rate<R: Runtime>(rt: R) {
    let tenants = tenants(&rt, 1);
    let retry = Retry::constant(ms(1)).build().unwrap();
    let policy = Policy::builder(&rt).deadline(LONG).retry(retry).rate_limit_by_key(&tenants);
    let policy = policy.timeout(LONG / 2).build().unwrap();
    let start = rt.now();
    for tenant in ["ada", "bob", "cleo", "ada"] {
        assert_eq!(policy.run_for(tenant, async |_| Ok::<_, String>(tenant)).await, Ok(tenant));
    }
    assert!(rt.now() - start >= ms(47), "the second call for a key should wait for its token");
}

async fn a_call_that_is_not_made_costs_no_token<R: Runtime>(rt: R) {
    let tenants = tenants(&rt, 1);
    let breaker =
        CircuitBreaker::with_runtime(&mtaio::DynRuntime::new(&rt), BreakerConfig::new()).unwrap();
    let policy =
        Policy::builder(&rt).rate_limit_by_key(&tenants).breaker(&breaker).build().unwrap();
    breaker.force_open();
    for _ in 0..3 {
        let rejected = policy.run_for("ada", async |_| Ok::<_, String>(1)).await;
        assert!(matches!(rejected, Err(PolicyError::Open(_))), "{rejected:?}");
    }
    assert!(tenants.try_acquire("ada").is_ok());
}

async fn a_cached_result_costs_no_token<R: Runtime>(rt: R) {
    let (tenants, cache) =
        (tenants(&rt, 2), Arc::new(TtlCache::<String, u32>::new(&rt, 9).unwrap()));
    let policy = Policy::builder(&rt).cache(&cache).rate_limit_by_key(&tenants).timeout(LONG);
    let policy = policy.build().unwrap();
    for _ in 0..5 {
        assert_eq!(policy.run_for("ada", async |_| Ok::<_, String>(7)).await, Ok(7));
    }
    assert!(tenants.try_acquire("ada").is_ok());
    // Boxed, too, and for each key.
    let policy: BoxPolicy<u32, String, str> = policy.boxed_for();
    for (tenant, result) in [("ada", 7), ("bob", 8), ("ada", 7), ("bob", 8)] {
        assert_eq!(policy.run_for(tenant, async |_| Ok(8)).await, Ok(result));
    }
}

on_every_runtime!(
    seeds = 10;
    each_key_has_its_own_rate,
    a_call_that_is_not_made_costs_no_token,
    a_cached_result_costs_no_token,
);
