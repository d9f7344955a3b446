//! Services with a policy, a breaker, endpoints or a limiter.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use mtaio::GiveUp;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::PolicyCounts;
use mtaio::policy::{CircuitBreaker, Endpoints, Policy, Retry, UnlessPermanent};

use super::service::{Dependency, EVENT_END, EVENT_START, Fault, Service, TICK};
use crate::support::{MINUTE, SECOND};

fn standard(service: &Service) -> Result<Policy<anyhow::Error>> {
    let policy = Policy::standard(&service.rt, UnlessPermanent);
    service.registry.watch_policy("supplier", &policy)?;
    Ok(policy)
}

/// Makes a call in every period. `dependency` gets its number.
fn call_every(
    service: &Service,
    period: Duration,
    policy: Policy<anyhow::Error>,
    dependency: Box<dyn Fn(u32) -> Dependency + Send>,
) {
    service.every(period, move |number| {
        let policy = policy.clone();
        let call = dependency(number);
        async move { policy.run(move |_attempt| call()).await }
    });
}

pub(super) fn policy(service: &Service, fault: Fault, period: Duration) -> Result<()> {
    let call = service.dependency(fault);
    call_every(service, period, standard(service)?, Box::new(move |_| Arc::clone(&call)));
    Ok(())
}

pub(super) fn policy_without_retry(service: &Service) -> Result<()> {
    let counts = PolicyCounts::new();
    let policy = Policy::builder(&service.rt).listener(counts.clone()).timeout(SECOND).build()?;
    service.registry.watch("payments", move || counts.clone())?;

    let call = service.dependency(Fault::Fail);
    call_every(service, TICK, policy, Box::new(move |_| Arc::clone(&call)));
    Ok(())
}

/// One attempt in five fails during the event.
pub(super) fn flaky(service: &Service) -> Result<()> {
    let flaky = service.clone();
    let call: Dependency = Arc::new(move || {
        let fails = flaky.rt.buggify(0.2);
        flaky.call(if fails { Fault::Fail } else { Fault::None })
    });
    call_every(service, TICK, standard(service)?, Box::new(move |_| Arc::clone(&call)));
    Ok(())
}

/// Only one call in `one_in` finds what it looks for. The others end in a 404.
pub(super) fn lookups(service: &Service, one_in: u32) -> Result<()> {
    let found = service.dependency(Fault::None);
    let missing: Dependency = Arc::new(not_found);
    let call = move |number| Arc::clone(if number % one_in == 0 { &found } else { &missing });
    call_every(service, TICK, standard(service)?, Box::new(call));
    Ok(())
}

pub(super) fn not_found() -> BoxFuture<'static, Result<()>> {
    Box::pin(async { Err(GiveUp::new("404 Not Found").into()) })
}

/// Its callers go away at the time `until`.
pub(super) fn breaker(service: &Service, fault: Fault, until: Duration) -> Result<CircuitBreaker> {
    let breaker = CircuitBreaker::builder(&service.rt).build()?;
    let watched = breaker.clone();
    service.registry.watch("search", move || watched.stats())?;

    let shared = (service.clone(), breaker.clone());
    service.every(TICK, move |_| {
        let (service, breaker) = shared.clone();
        async move {
            if service.elapsed() < until {
                let _ = breaker.run(service.call(fault)).await;
            }
        }
    });
    Ok(breaker)
}

pub(super) fn breaker_open(service: &Service) -> Result<()> {
    breaker(service, Fault::Fail, Duration::MAX).map(drop)
}

pub(super) fn breaker_open_then_idle(service: &Service) -> Result<()> {
    breaker(service, Fault::Fail, EVENT_START + 3 * MINUTE).map(drop)
}

pub(super) fn breaker_forced_open(service: &Service) -> Result<()> {
    let breaker = breaker(service, Fault::None, Duration::MAX)?;
    let forced = breaker.clone();
    service.at(EVENT_START, move |_| forced.force_open());
    service.at(EVENT_END, move |_| breaker.reset());
    Ok(())
}

pub(super) fn endpoints(service: &Service, faults: [Fault; 2]) -> Result<()> {
    let regions = faults.map(|fault| service.dependency(fault));
    let regions = Endpoints::in_order(regions).build(&service.rt)?;
    let watched = regions.clone();
    service.registry.watch("regions", move || watched.stats())?;

    let retry = Retry::builder().max_attempts(3).unless_permanent().build()?;
    let policy = Policy::builder(&service.rt).retry(retry).timeout(SECOND).build()?;
    let policy: Policy<anyhow::Error> = policy;
    service.every(TICK, move |_| {
        let regions = regions.clone();
        let policy = policy.clone();
        async move { regions.run(&policy, async |region, _attempt| region().await).await }
    });
    Ok(())
}

/// Four permits. Requests come in bursts of `burst`, at the usual average rate.
pub(super) fn limiter(service: &Service, fault: Fault, room: usize, burst: u32) -> Result<()> {
    let limiter = ConcurrencyLimiter::new(&service.rt, 4)?.max_waiting(room);
    let watched = limiter.clone();
    service.registry.watch("database", move || watched.stats())?;

    for _caller in 0..burst {
        let limiter = limiter.clone();
        let call = service.dependency(fault);
        service.every(burst * TICK, move |_| {
            let permit = limiter.acquire_owned();
            let call = call();
            async move {
                let _permit = permit.await?;
                call.await
            }
        });
    }
    Ok(())
}

/// During the event, the rate is a tenth of the demand.
pub(super) fn rate_limiter_starves(service: &Service) -> Result<()> {
    let usual = Rate::per_second(10)?;
    let low = Rate::per_minute(2)?;
    let limiter = RateLimiter::new(&service.rt, usual, 10)?;
    let watched = limiter.clone();
    service.registry.watch("quota", move || watched.stats())?;

    for (time, rate) in [(EVENT_START, low), (EVENT_END, usual)] {
        let limiter = limiter.clone();
        service.at(time, move |_| limiter.set_rate(rate).unwrap());
    }
    service.every(TICK, move |_| {
        let limiter = limiter.clone();
        async move { limiter.acquire().await }
    });
    Ok(())
}
