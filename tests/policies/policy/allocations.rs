//! A policy allocates nothing for a call that succeeds immediately.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use mtaio::Runtime;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, CircuitBreaker, Fallback, Hedge, Policy, PolicyError, Retry, Stage};
use mtaio_sim::Sim;
use mtaio_test::{LONG, ms};

use crate::policy::platform::mutex_allocations;

/// Counts the allocations of 100 calls, after a few others.
fn in_the_steady_state<F: Future<Output = Result<u32, PolicyError<String>>>>(
    call: impl Fn() -> F,
) -> u64 {
    let at_once = || {
        let polled = pin!(call()).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Ready(Ok(1)));
    };
    (0..3).for_each(|_| at_once());
    measure(|| (0..100).for_each(|_| at_once())).count_total
}

fn whole_policy<R: Runtime>(rt: &R) -> Policy<impl Stage<u32, String> + 'static> {
    let breaker = CircuitBreaker::builder(rt).build().unwrap();
    let permits = ConcurrencyLimiter::new(rt, 2).unwrap();
    let rate = RateLimiter::new(rt, Rate::per_second(1_000_000).unwrap(), 1_000).unwrap();
    Policy::builder(rt)
        .fallback(Fallback::value(0))
        .deadline(LONG)
        .retry(Retry::constant(ms(1)).any_error().build().unwrap())
        .hedge(Hedge::after(ms(100)).unwrap())
        .breaker(&breaker)
        .concurrency_limit(&permits)
        .rate_limit(&rate)
        .timeout(LONG / 2)
        .build()
        .unwrap()
}

#[test]
fn a_successful_call_allocates_nothing() {
    Sim::run(0, async |rt| {
        let policy = whole_policy(&rt);
        let allocations =
            in_the_steady_state(|| policy.run(async |_: Attempt| Ok::<u32, String>(1)));
        assert_eq!(allocations, 0);
    });
}

/// Shows that the count works.
#[test]
fn a_boxed_policy_allocates_once_per_call_and_attempt() {
    Sim::run(0, async |rt| {
        let policy = whole_policy(&rt).boxed();
        let allocations =
            in_the_steady_state(|| policy.run(async |_: Attempt| Ok::<u32, String>(1)));
        // Each call also creates a mutex.
        assert_eq!(allocations, 100 * (2 + mutex_allocations()));
    });
}

#[test]
fn a_dyn_policy_allocates_no_more_than_a_boxed_one() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt)
            .retry(Retry::builder().any_error().build().unwrap())
            .timeout(LONG)
            .build()
            .unwrap();
        let policy = policy;
        let allocations = in_the_steady_state(|| policy.run(async |_| Ok(1)));
        // Each call also creates two mutexes.
        assert_eq!(allocations, 100 * (2 + 2 * mutex_allocations()));
    });
}
