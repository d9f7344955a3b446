//! Per-call costs, and pauses from `Retry-After`.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::limit::{AcquireError, ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{
    Always, Attempt, Cost, Hedge, Policy, PolicyError, PolicySettings, Retry, Verdict,
};
use mtaio::time::timeout;
use mtaio::{RetryAfter, Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, in_virtual_time, ms, on_every_runtime, survives};

on_every_runtime!(seeds = 5; each_attempt_is_charged_according_to_how_it_ends);
in_virtual_time!(seeds = 5; calls_that_are_cut_off_cannot_exceed_the_quota);

/// Too slow to refill during a test.
fn daily() -> Rate {
    Rate::new(1, Duration::from_hours(24)).unwrap()
}

fn tokens(rt: &impl Runtime) -> RateLimiter {
    RateLimiter::new(rt, daily(), 1_000).unwrap()
}

fn used(tokens: &RateLimiter) -> u32 {
    1_000 - tokens.stats().available
}

async fn each_attempt_is_charged_according_to_how_it_ends<R: Runtime>(rt: R) {
    let tokens = tokens(&rt);
    let retry = Retry::constant(ms(1)).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).cost_limit(&tokens).timeout(ms(5));
    let policy: Policy<&str> = policy.build().unwrap();

    let cost = Cost::new(400).on_failure(7);
    let call = async |attempt: Attempt| match attempt.number() {
        1 => Err("down"),
        2 => pending().await,
        _ => Ok(used(&tokens)),
    };
    assert_eq!(policy.with_cost(&cost).run(call).await, Ok(807));
    assert_eq!(used(&tokens), 807, "the estimate should stand until the cost is settled");
    cost.settle(100);
    assert_eq!(used(&tokens), 507);

    policy.with_cost(&Cost::new(50)).run_once(async |_| Ok(0)).await.unwrap();
    assert_eq!(used(&tokens), 557, "an unsettled cost should keep its estimate");
    policy.run(async |_| Ok(0)).await.unwrap();
    assert_eq!(used(&tokens), 558, "a call without a cost should count as 1");
    let error = policy.with_cost(&Cost::new(1_001)).run(async |_| Ok(0)).await.unwrap_err();
    assert_matches!(error, PolicyError::Limited(AcquireError::Weight(_)));
}

async fn calls_that_are_cut_off_cannot_exceed_the_quota<R: Runtime>(rt: R) {
    // The policy's timeout ends each call, or else the caller's does.
    for (own, callers, estimate, on_failure) in [(5, 10, 500, 0), (10, 5, 500, 0), (5, 10, 1, 500)]
    {
        let policy =
            Policy::builder(&rt).cost_limit(&tokens(&rt)).timeout(ms(own)).build().unwrap();
        let started = AtomicU32::new(0);
        let hang = |_| {
            started.fetch_add(1, Ordering::SeqCst);
            pending::<Result<(), ()>>()
        };
        for _ in 0..100 {
            let policy = policy.with_cost(&Cost::new(estimate).on_failure(on_failure));
            assert!(!matches!(timeout(&rt, ms(callers), policy.run(hang)).await, Ok(Ok(()))));
        }
        assert_eq!(started.into_inner(), 2);
    }
}

#[test]
fn an_attempt_that_never_starts_costs_nothing() {
    Sim::run(0, |rt| async move {
        let (tokens, permits) = (tokens(&rt), ConcurrencyLimiter::new(&rt, 1).unwrap());
        let policy = Policy::builder(&rt)
            .settings(&PolicySettings::default(), Always)
            .unwrap()
            .cost_limit(&tokens)
            .concurrency_limit(&permits);
        let (policy, _held) = (policy.build().unwrap(), permits.try_acquire().unwrap());
        let cost = Cost::new(400).on_failure(7);
        let error = policy.with_cost(&cost).run(async |_| Ok::<(), ()>(())).await.unwrap_err();
        assert!(error.is_refused() && used(&tokens) == 0, "{error:?}");
    });
}

#[test]
fn a_cancelled_call_and_a_hedges_loser_pay_for_each_attempt_that_started() {
    survives(|rt| async move {
        let tokens = tokens(&rt);
        let hedge = Hedge::after(ms(5)).unwrap();
        let policy = Policy::builder(&rt).hedge(hedge).cost_limit(&tokens).build().unwrap();
        let clock = rt.clone();
        let started = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&started);
        let worker = rt.spawn_named(WORKER, async move {
            let cost = Cost::new(400);
            let call = async |_| {
                count.fetch_add(1, Ordering::SeqCst);
                clock.sleep(ms(20)).await;
                Ok::<_, ()>(100)
            };
            let real = policy.with_cost(&cost).run(call).await.unwrap();
            cost.settle(real);
        });
        let is_done = done_or_dropped(worker.await).is_some();
        let refund = if is_done { 300 } else { 0 };
        assert_eq!(used(&tokens), 400 * started.load(Ordering::SeqCst) - refund);
    });
}

#[test]
fn one_retry_after_slows_every_caller_up_to_the_cap() {
    Sim::run(0, |rt| async move {
        let rate = RateLimiter::new(&rt, Rate::per_second(100).unwrap(), 10).unwrap();
        let limited = || Policy::builder(&rt).rate_limit(&rate);
        let policy = limited().pause_on_retry_after(&rate, ms(5_000)).build().unwrap();
        for (asked, waited) in [(2_000, 2_000), (9_000_000, 5_000)] {
            let busy = async |_| Err::<(), _>(RetryAfter::new(ms(asked), "429"));
            policy.run(busy).await.unwrap_err();
            let start = rt.now();
            let other = policy.run(async |_| Ok::<_, RetryAfter>(rt.now())).await.unwrap();
            assert_eq!(other - start, ms(waited));
        }

        let classify = |status: &u16| match status {
            429 => Verdict::After(ms(700)),
            _ => Verdict::Again,
        };
        let policy = Policy::builder(&rt).rate_limit(&rate).pause_on_retry_after_with(
            &rate,
            ms(5_000),
            classify,
        );
        let policy = policy.build().unwrap();
        for (status, wait) in [(500, 10), (429, 700)] {
            policy.run(async |_| Err::<(), u16>(status)).await.unwrap_err();
            assert_eq!(rate.try_acquire().unwrap_err().retry_after(), Some(ms(wait)));
        }
    });
}
