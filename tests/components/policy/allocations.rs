//! A policy allocates nothing for a call that succeeds without queueing.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, CircuitBreaker, Hedge, Policy, PolicyError, Retry};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Host, LONG, TokioMultiThread, ms, on_every_runtime};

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

fn whole_policy<R: Runtime>(rt: &R) -> Policy<String> {
    let breaker = CircuitBreaker::builder(rt).build().unwrap();
    let permits = ConcurrencyLimiter::new(rt, 2).unwrap();
    let rate = RateLimiter::new(rt, Rate::per_second(1_000_000).unwrap(), 1_000).unwrap();
    Policy::builder(rt)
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
fn a_boxed_call_allocates_once() {
    Sim::run(0, async |rt| {
        let policy = whole_policy(&rt);
        assert_eq!(in_the_steady_state(|| Box::pin(policy.run(async |_| Ok(1)))), 100);
    });
}

fn with_three_limiters<R: Runtime>(rt: &R) -> Policy<String> {
    Policy::builder(rt)
        .retry(Retry::constant(ms(1)).any_error().build().unwrap())
        .breaker(&CircuitBreaker::builder(rt).build().unwrap())
        .concurrency_limit(&ConcurrencyLimiter::new(rt, 2).unwrap())
        .rate_limit(&RateLimiter::new(rt, Rate::per_second(1_000_000).unwrap(), 1_000).unwrap())
        .concurrency_limit(&AdaptiveConcurrency::new(rt, Adaptation::new()).unwrap())
        .timeout(6 * LONG)
        .build()
        .unwrap()
}

/// Counts the allocations within the polls of `call`, on whichever thread they run.
async fn allocations_of(call: impl Future<Output = Result<u32, PolicyError<String>>>) -> u64 {
    let mut call = pin!(call);
    let mut total = 0;
    poll_fn(|cx| {
        let mut polled = Poll::Pending;
        total += measure(|| polled = call.as_mut().poll(cx)).count_total;
        polled.map(|result| assert_eq!(result, Ok(1)))
    })
    .await;
    total
}

async fn limiters_allocate_nothing_for_an_immediate_call<R: Runtime>(rt: R) {
    let policy = with_three_limiters(&rt);
    for round in 0..20 {
        // A fresh poll, so that the call doesn't have to yield to other tasks.
        rt.yield_now().await;
        let allocations = allocations_of(policy.run(async |_| Ok(1))).await;
        assert!(round < 3 || allocations == 0, "call {round} allocated {allocations} times");
    }
}

on_every_runtime!(seeds = 1; limiters_allocate_nothing_for_an_immediate_call);

/// Waits once, without the runtime's help, which might allocate.
fn wait_once() -> impl Future<Output = Result<u32, String>> {
    let mut has_waited = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(Ok(1));
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[test]
fn a_call_that_waits_under_a_long_timeout_allocates_nothing() {
    TokioMultiThread::run(async |rt| {
        let policy = with_three_limiters(&rt);
        let calls = rt.spawn(async move {
            let mut allocating = 0;
            for _ in 0..1_000 {
                allocating += u32::from(allocations_of(policy.run(|_| wait_once())).await > 0);
            }
            allocating
        });

        // Each thread sets up a shared timer, and renews it as time passes.
        let allocating = calls.await.unwrap();
        assert!(allocating <= 50, "{allocating} of 1,000 calls allocated");
    });
}
