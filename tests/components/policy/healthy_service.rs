//! Components that decide by statistics leave a healthy service alone, despite its slow calls and
//! random errors.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use mtaio::RuntimeExt;
use mtaio::limit::AdaptiveRateLimiter;
use mtaio::policy::{
    BreakerSettings, CircuitBreaker, Endpoints, Hedge, Policy, Retry, RetryBudget,
};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::overload::Shape::{Misses, Tail};
use mtaio_test::overload::{Profile, Service, callers};

/// Each with its 95th percentile in milliseconds.
const HEALTHY: [(Profile, u64); 2] = [
    (Profile { error_rate: 0.02, ..Profile::new(40, 300, Tail(6.0)) }, 800),
    (
        Profile { error_rate: 0.02, ..Profile::new(40, 300, Misses { rate: 0.1, cost: 20.0 }) },
        2_070,
    ),
];

/// Calls for a minute, and returns the numbers of calls and of failures.
async fn load<F>(
    rt: &Sim,
    count: u32,
    call: impl FnOnce() -> F + Clone + Send + 'static,
) -> (u32, u32)
where
    F: Future<Output = bool> + Send,
{
    let counts = Arc::new((AtomicU32::new(0), AtomicU32::new(0)));
    let shared = (rt.clone(), Arc::clone(&counts));
    let _callers = callers(rt, count, move || async move {
        let (rt, counts) = shared;
        let is_ok = call().await;
        counts.0.fetch_add(1, Relaxed);
        if !is_ok {
            counts.1.fetch_add(1, Relaxed);
            rt.sleep(ms(100)).await;
        }
    });
    rt.sleep(ms(60_000)).await;
    (counts.0.load(Relaxed), counts.1.load(Relaxed))
}

async fn times_opened(rt: &Sim, breaker: CircuitBreaker, profile: Profile, callers: u32) -> u64 {
    let service = Service::new(rt, profile);
    let policy = Policy::builder(rt).breaker(&breaker).build().unwrap();
    let call = move || async move { policy.run(async |_| service.call().await).await.is_ok() };
    load(rt, callers, call).await;
    breaker.stats().opened
}

#[test]
fn a_breaker_stays_closed() {
    for (profile, _) in HEALTHY {
        Sim::run(0, async |rt| {
            let breaker = CircuitBreaker::builder(&rt).build().unwrap();
            assert_eq!(times_opened(&rt, breaker, profile, 50).await, 0);
        });
    }
}

/// Errors arrive first, so the first few results of a burst are not a fair sample.
#[test]
#[ignore = "slow"]
fn a_higher_min_calls_keeps_a_new_breaker_closed_in_a_burst() {
    for (min_calls, opens) in [(10, true), (100, false)] {
        Sim::run(0, async |rt| {
            let breaker = CircuitBreaker::builder(&rt).min_calls(min_calls).build().unwrap();
            let opened = times_opened(&rt, breaker, HEALTHY[0].0, 500).await;
            assert_eq!(opened > 0, opens, "opened {opened} times");
        });
    }
}

#[test]
fn one_budget_covers_retries_and_hedges_which_add_little_load() {
    for (profile, p95) in HEALTHY {
        Sim::run(0, async |rt| {
            let service = Service::new(&rt, profile);
            let budget = RetryBudget::builder(0.2).build().unwrap();
            let retry = Retry::builder().budget(&budget).any_error().build().unwrap();
            let hedge = Hedge::after(ms(p95)).unwrap().budget(&budget);
            let policy = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap();
            let attempts = Arc::new(AtomicU32::new(0));
            let counter = Arc::clone(&attempts);
            let attempt = async move |_| {
                counter.fetch_add(1, Relaxed);
                service.call().await
            };

            let call = move || async move { policy.run(attempt).await.is_ok() };
            let (calls, failures) = load(&rt, 30, call).await;
            let attempts = attempts.load(Relaxed);
            assert!(failures < calls / 1_000, "{failures} of {calls} calls failed");
            assert!(attempts < calls + calls / 10, "{attempts} attempts for {calls} calls");
        });
    }
}

/// The default window of 10 attempts allows an occasional ejection by chance, and the guide's wider one doesn't.
#[test]
#[ignore = "slow"]
fn endpoints_share_the_load_and_are_rarely_ejected() {
    for ((profile, p95), is_wide) in [(HEALTHY[0], false), (HEALTHY[1], false), (HEALTHY[1], true)]
    {
        Sim::run(0, async |rt| {
            let services = [(); 3].map(|()| Service::new(&rt, profile));
            let mut endpoints = Endpoints::least_busy(services);
            if is_wide {
                endpoints = endpoints.breaker(BreakerSettings {
                    window: 50,
                    min_calls: Some(25),
                    ..Default::default()
                });
            }
            let endpoints = endpoints.build(&rt).unwrap();
            let policy = Policy::builder(&rt).retry(Retry::builder().any_error().build().unwrap());
            let policy = policy.hedge(Hedge::after(ms(p95)).unwrap()).build().unwrap();
            let shared = endpoints.clone();
            let attempt = |service: Arc<Service>, _| async move { service.call().await };

            let call = move || async move { shared.run(&policy, attempt).await.is_ok() };
            let (calls, failures) = load(&rt, 60, call).await;
            assert!(failures < calls / 1_000, "{failures} of {calls} calls failed");
            for endpoint in endpoints.stats().endpoints {
                assert!(endpoint.ejections <= u64::from(!is_wide), "{endpoint:?}");
                assert!(endpoint.attempts > u64::from(calls) / 4, "{endpoint:?}");
            }
        });
    }
}

/// The default rule aims for a load between 0.5 and 0.8.
#[test]
#[ignore = "slow"]
fn an_adaptive_rate_settles_despite_a_noisy_load() {
    for (profile, _) in HEALTHY {
        Sim::run(0, async |rt| {
            let service = Service::new(&rt, profile);
            let limiter = AdaptiveRateLimiter::<String>::new(&rt);
            let shared = (service.clone(), limiter.clone());
            let _callers = callers(&rt, 100, move || async move {
                let (service, limiter) = shared;
                limiter.acquire("service").await.unwrap();
                let _may_fail = service.call().await;
            });

            let mut loads = Vec::new();
            for _ in 0..120 {
                rt.sleep(ms(1_000)).await;
                limiter.adjust_rate("service", service.load()).unwrap();
                loads.push(service.load());
            }
            let mean = loads[60..].iter().sum::<f64>() / 60.0;
            assert!((0.5..0.8).contains(&mean), "the mean load is {mean}");
        });
    }
}
