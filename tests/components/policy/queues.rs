//! Time spent waiting for a limiter doesn't count as a service failure, whichever stages wrap the limiter.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{
    Always, Attempt, BreakerSettings, BreakerState, CircuitBreaker, Hedge, Policy, PolicyError,
    PolicyEvent, PolicySettings, Retry, RetrySettings, Verdict,
};
use mtaio::time::{Deadline, timeout};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Census, LONG, eventually, ms, on_every_runtime};

use crate::policy::Count;

/// Admits one call, and the next one after `period`.
fn one_per<R: Runtime>(rt: &R, period: Duration) -> RateLimiter {
    RateLimiter::new(rt, Rate::new(1, period).unwrap(), 1).unwrap()
}

/// A breaker that opens after two bad calls, of which slow ones take 20 ms.
fn strict<R: Runtime>(rt: &R) -> CircuitBreaker {
    CircuitBreaker::builder(rt).window(2).min_calls(2).slow_calls(ms(20), 1.0).build().unwrap()
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_limiter_that_has_no_turn_before_the_deadline_opens_no_breaker() {
    Sim::run(0, |rt| async move {
        let rate = one_per(&rt, 20 * SECOND);
        let settings = PolicySettings { deadline: Some(10 * SECOND), ..Default::default() };
        let policy = Policy::builder(&rt).settings(&settings, Always).unwrap();
        let policy = policy.rate_limit(&rate).build().unwrap();
        let (count, mut late) = (Count::default(), 0);
        while rt.now().as_nanos() < 90 * SECOND.as_nanos() as u64 {
            let calls = count.clone();
            match policy.run_once(async move |_| Ok::<_, String>(calls.up())).await {
                Ok(_) => {}
                Err(error) => {
                    assert!(error.is_refused(), "{error}");
                    late += 1;
                    rt.sleep(SECOND).await;
                }
            }
        }
        assert!(late > 0, "the limiter should reject some calls");
        let stats = policy.breaker_stats().unwrap();
        assert_eq!((stats.state, stats.failures), (BreakerState::Closed, 0));
        assert_eq!(stats.calls, u64::from(count.get()), "only calls to the service should count");
    });
}

#[test]
fn a_limiter_outside_the_timeout_takes_no_time_from_the_attempt() {
    Sim::run(0, |rt| async move {
        let rate = one_per(&rt, 20 * SECOND);
        let policy = Policy::builder(&rt)
            .settings(&PolicySettings::default(), Always)
            .unwrap()
            .rate_limit(&rate)
            .build()
            .unwrap();
        for seconds in [0, 20, 40] {
            assert_eq!(policy.run(async |_| Ok::<_, String>(())).await, Ok(()));
            assert_eq!(rt.now().as_nanos() / 1_000_000_000, seconds);
        }
        // The timeout of 10 s still limits the call itself, and the breaker counts that.
        let once = policy.run_once(async |_| pending::<Result<(), String>>().await).await;
        assert_matches!(once, Err(PolicyError::Elapsed(_)));
        assert_eq!(policy.breaker_stats().unwrap().failures, 1);
        // Its place in the order is checked.
        let refused = Policy::<String>::builder(&rt).settings(&PolicySettings::default(), Always);
        let refused = refused.unwrap().retry(Retry::builder().any_error().build().unwrap());
        let refused = refused.build().unwrap_err().to_string();
        assert!(refused.starts_with("invalid `retry`: inside `settings`"), "{refused}");
    });
}

async fn a_wait_makes_no_call_slow<R: Runtime>(rt: R) {
    let (rate, breaker) = (one_per(&rt, ms(40)), strict(&rt));
    let policy =
        Policy::builder(&rt).breaker(&breaker).rate_limit(&rate).timeout(LONG).build().unwrap();
    for _ in 0..4 {
        assert_eq!(policy.run(async |_| Ok::<_, String>(())).await, Ok(()));
    }
    // A caller that cancels while waiting says nothing about the service's health either.
    let full = one_per(&rt, LONG);
    full.try_acquire().unwrap();
    let waits =
        Policy::builder(&rt).breaker(&breaker).rate_limit(&full).timeout(LONG).build().unwrap();
    let call = waits.run(async |_| Ok::<_, String>(()));
    assert!(timeout(&rt, ms(25), call).await.is_err());
    let stats = breaker.stats();
    assert_eq!((stats.state, stats.slow, stats.refused), (BreakerState::Closed, 0, 0));

    // Only the time after the wait counts toward a slow call.
    let clock = rt.clone();
    let slow = async move |_| {
        clock.sleep(ms(21)).await;
        Ok::<_, String>(())
    };
    assert_eq!(policy.run(slow).await, Ok(()));
    assert_eq!(breaker.stats().slow, 1);
}

async fn a_hedge_sends_no_call_because_the_first_one_waits<R: Runtime>(rt: R) {
    let rate = one_per(&rt, ms(40));
    let hedge = Hedge::after(ms(10)).unwrap();
    let policy = Policy::builder(&rt).hedge(hedge).rate_limit(&rate).build().unwrap();
    rate.try_acquire().unwrap();
    let waiting = async {
        rt.sleep(ms(25)).await;
        rate.stats().waiting
    };
    let (result, waiting) = join(policy.run(async |_| Ok::<_, String>(1)), waiting).await;
    assert_eq!(result, Ok(1));
    assert!(waiting <= 1, "{waiting} calls wait for one caller");

    // Once the call is admitted, its time counts.
    let clock = rt.clone();
    let slow = async move |_| {
        clock.sleep(ms(100)).await;
        Ok::<_, String>(())
    };
    let waiting = async {
        eventually(&rt, "the second call waits", || rate.stats().waiting == 1).await;
        rt.sleep(ms(20)).await;
    };
    rt.sleep(ms(45)).await;
    let (result, ()) = join(policy.run(slow), waiting).await;
    assert_eq!(result, Ok(()));
}

async fn a_hedge_that_waits_hides_no_slow_call<R: Runtime>(rt: R) {
    let (permits, breaker) = (ConcurrencyLimiter::new(&rt, 1).unwrap(), strict(&rt));
    let hedge = Hedge::after(ms(5)).unwrap();
    let policy = Policy::builder(&rt).hedge(hedge.clone()).breaker(&breaker);
    let policy = policy.concurrency_limit(&permits).timeout(LONG).build().unwrap();
    let clock = rt.clone();
    let slow = async move |_| {
        clock.sleep(ms(40)).await;
        Ok::<_, String>(())
    };
    assert_eq!(policy.run(slow).await, Ok(()));
    assert_eq!((breaker.stats().calls, breaker.stats().slow), (1, 1));

    // The first request exceeds the timeout, and the limiter rejects the second one.
    let (rate, breaker) = (one_per(&rt, LONG).max_wait(ms(20)).unwrap(), strict(&rt));
    let policy = Policy::builder(&rt).hedge(hedge).breaker(&breaker);
    let policy = policy.rate_limit(&rate).timeout(ms(15)).build().unwrap();
    let late = policy.run(async |_| pending::<Result<(), String>>().await).await.unwrap_err();
    assert!(late.elapsed().is_some() && !late.is_refused(), "{late}");
    assert_eq!((breaker.stats().calls, breaker.stats().failures), (1, 1));
}

async fn a_call_that_was_never_made_may_be_retried<R: Runtime>(rt: R) {
    let rate = one_per(&rt, ms(30)).max_wait(ms(20)).unwrap();
    // A retry with a classifier function doesn't retry timeouts: the server may have done the work.
    let retry = Retry::constant(ms(1)).max_attempts(20).classify(|_: &String| Verdict::Stop);
    let policy =
        Policy::builder(&rt).retry(retry.build().unwrap()).rate_limit(&rate).timeout(ms(20));
    let policy = policy.build().unwrap();
    for _ in 0..2 {
        assert_eq!(policy.run(async |_| Ok(1)).await, Ok(1));
    }
    let late = policy.run(async |_| pending::<Result<u32, String>>().await).await;
    assert_matches!(late.unwrap_err().last(), PolicyError::Elapsed(_));
}

/// To the outer policy, its function runs. It may have called other services before.
async fn a_wait_inside_the_called_function_counts_as_call_time<R: Runtime>(rt: R) {
    let (rate, breaker) = (one_per(&rt, LONG), strict(&rt));
    rate.try_acquire().unwrap();
    let inner = Policy::builder(&rt).rate_limit(&rate).build().unwrap();
    let outer = Policy::builder(&rt).breaker_with(&breaker, |_| true).timeout(ms(5));
    let outer = outer.build().unwrap();
    for _ in 0..2 {
        let late = outer.run(async |_| inner.run(async |_| Ok::<_, String>(())).await).await;
        assert_matches!(late, Err(PolicyError::Elapsed(_)));
    }
    assert_eq!(breaker.state(), BreakerState::Open);
}

async fn callers_with_different_deadlines_get_what_they_have_time_for<R: Runtime>(rt: R) {
    let (permits, breaker) = (ConcurrencyLimiter::new(&rt, 1).unwrap(), strict(&rt));
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).breaker(&breaker).concurrency_limit(&permits);
    let policy = policy.timeout(LONG).build().unwrap();
    let held = permits.try_acquire().unwrap();
    let count = Count::default();
    let rt = &rt;
    let call = |deadline| {
        let (calls, deadline) = (count.clone(), Deadline::after(rt, deadline));
        let call = policy.run(async move |_| Ok::<_, String>(calls.up()));
        async move { deadline.run(rt, call).await }
    };
    // No second timer releases the permit, since a busy machine could fire both at once.
    let hurried = async {
        let result = call(ms(10)).await;
        drop(held);
        result
    };
    let (hurried, patient) = join(hurried, call(LONG)).await;
    assert!(!matches!(hurried, Ok(Ok(_))), "the call should miss its deadline");
    assert_eq!((patient.unwrap(), count.get()), (Ok(1), 1));
    let stats = breaker.stats();
    assert_eq!((stats.calls, stats.failures, stats.state), (1, 0, BreakerState::Closed));
}

/// The listener stands in for a busy machine, which can stall a thread in the middle of a poll.
#[allow(clippy::disallowed_methods, reason = "time must pass within one poll")]
async fn a_rejected_call_is_never_slow<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
    let breaker = strict(&rt);
    let policy = Policy::builder(&rt).listener(|_: &PolicyEvent| std::thread::sleep(ms(25)));
    let policy = policy.breaker(&breaker).concurrency_limit(&permits).build().unwrap();
    let _held = permits.try_acquire().unwrap();

    let result = policy.run(async |_| Ok::<_, String>(())).await;
    assert_matches!(result, Err(PolicyError::Limited(_)));
    assert_eq!(breaker.stats().calls, 0);
}

/// Settings change while callers wait, call, fail and are retried: none is lost, and the limit holds.
async fn settings_change_under_traffic<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 2).unwrap();
    let retry = RetrySettings { first_delay: ms(1), max_attempts: 50, ..Default::default() };
    let breaker = BreakerSettings { failure_rate: 1.0, ..Default::default() };
    let (retry, breaker) = (Some(retry), Some(breaker));
    let one = PolicySettings { retry, breaker, budget: None, ..Default::default() };
    let other = PolicySettings { breaker: None, timeout: Some(ms(5_000)), ..one.clone() };
    let policy = Policy::builder(&rt).settings(&one, Always).unwrap().concurrency_limit(&permits);
    let policy: Policy<&str> = policy.build().unwrap();
    let (alive, is_done) = (Census::default(), Arc::new(AtomicBool::new(false)));
    let callers: Vec<_> = (0..8_u32)
        .map(|number| {
            let (rt, policy, alive) = (rt.clone(), policy.clone(), alive.clone());
            rt.clone().spawn(async move {
                for call in 0..4 {
                    let (clock, alive) = (rt.clone(), alive.clone());
                    let result = policy.run(async move |attempt: Attempt| {
                        let _alive = alive.enter();
                        clock.sleep(ms(1)).await;
                        if attempt.number() <= call % 3 { Err("busy") } else { Ok(number) }
                    });
                    assert_eq!(result.await, Ok(number));
                }
            })
        })
        .collect();
    let changes = rt.spawn({
        let (rt, policy, is_done) = (rt.clone(), policy.clone(), Arc::clone(&is_done));
        async move {
            while !is_done.load(Ordering::Relaxed) {
                policy.apply(&other).unwrap();
                rt.sleep(ms(1)).await;
                policy.apply(&one).unwrap();
                rt.sleep(ms(1)).await;
            }
        }
    });
    for caller in callers {
        caller.await.unwrap();
    }
    is_done.store(true, Ordering::Relaxed);
    changes.await.unwrap();
    assert_eq!((alive.now(), alive.most()), (0, 2));
    assert_eq!((permits.stats().in_use, permits.stats().waiting), (0, 0));
}

on_every_runtime!(seeds = 20; settings_change_under_traffic);

mod real_time {
    use super::*;

    mtaio_test::on_every_real_runtime!(a_rejected_call_is_never_slow);
}

mtaio_test::in_virtual_time!(
    seeds = 20;
    a_hedge_sends_no_call_because_the_first_one_waits,
    a_wait_makes_no_call_slow,
    a_hedge_that_waits_hides_no_slow_call,
    a_call_that_was_never_made_may_be_retried,
    a_wait_inside_the_called_function_counts_as_call_time,
    callers_with_different_deadlines_get_what_they_have_time_for,
);
