//! `run_once` makes a call once, whatever ends it.

use std::assert_matches;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{
    Attempt, CircuitBreaker, Classify, GaveUp, Hedge, Policy, PolicyError, PolicyEvent, Retry,
    RetryBuilder, Verdict,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::{LONG, ms, on_every_runtime};

use crate::policy::Count;

const RETRY: RetryBuilder = Retry::constant(ms(1)).max_attempts(3);

/// Counts the attempts at a call that hangs, under `retry` with a timeout inside.
async fn calls_that_hang<R: Runtime, C>(rt: &R, retry: Retry<C>) -> u32
where
    C: Classify<String> + Clone + Send + Sync + 'static,
{
    let policy = Policy::builder(rt).retry(retry).timeout(ms(3)).build().unwrap();
    let count = Count::default();
    let calls = count.clone();
    let late = policy.run(async move |_| {
        calls.up();
        pending::<Result<(), String>>().await
    });
    let late = late.await.unwrap_err();
    assert!(late.elapsed().is_some(), "{late}");
    assert_eq!(late.attempts(), count.get());
    count.get()
}

async fn a_timeout_is_retried_only_if_configured<R: Runtime>(rt: R) {
    let stops = || RETRY.classify(|_: &String| Verdict::Stop);
    assert_eq!(calls_that_hang(&rt, stops().build().unwrap()).await, 1);
    assert_eq!(calls_that_hang(&rt, stops().idempotent(true).build().unwrap()).await, 3);
    assert_eq!(calls_that_hang(&rt, RETRY.any_error().build().unwrap()).await, 3);
    assert_eq!(calls_that_hang(&rt, RETRY.idempotent(false).any_error().build().unwrap()).await, 1);
}

/// A policy with all stages that can retry or reject a call.
fn policy<R: Runtime>(
    rt: &R,
    breaker: &CircuitBreaker,
    permits: &ConcurrencyLimiter,
    attempts: &Count,
    timeout: Duration,
) -> Policy<String> {
    let attempts = attempts.clone();
    Policy::builder(rt)
        .listener(move |event: &PolicyEvent| {
            if matches!(event, PolicyEvent::Attempt(attempt) if *attempt == Attempt::FIRST) {
                attempts.up();
            }
            assert!(!matches!(event, PolicyEvent::Retry { .. }), "{event:?}");
        })
        .retry(RETRY.any_error().build().unwrap())
        .hedge(Hedge::after(ms(2)).unwrap().max_calls(3).unwrap())
        .breaker(breaker)
        .concurrency_limit(permits)
        .timeout(timeout)
        .build()
        .unwrap()
}

/// How the call ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Late,
    Fails,
    Hangs,
    Panics,
}

async fn the_call_is_made_once_however_it_ends<R: Runtime>(rt: R) {
    for end in [End::Late, End::Fails, End::Hangs, End::Panics] {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let permits = ConcurrencyLimiter::new(&rt, 9).unwrap();
        let attempts = Count::default();
        let timeout = if end == End::Hangs { ms(10) } else { LONG };
        let policy = policy(&rt, &breaker, &permits, &attempts, timeout);
        let (count, clock) = (Count::default(), rt.clone());
        let calls = count.clone();
        let call = async move |attempt: Attempt| {
            assert_eq!(attempt, Attempt::FIRST);
            calls.up();
            match end {
                // Longer than the delay of the hedge.
                End::Late => clock.sleep(ms(8)).await,
                End::Fails => return Err("failed".to_owned()),
                End::Hangs => pending().await,
                End::Panics => panic!("on purpose"),
            }
            Ok(1)
        };
        let answer = AssertUnwindSafe(policy.run_once(call)).catch_unwind().await;
        match (end, answer) {
            (End::Late, Ok(answer)) => assert_eq!(answer, Ok(1)),
            (End::Fails, Ok(answer)) => {
                assert_eq!(answer, Err(PolicyError::Failed("failed".to_owned())));
            }
            (End::Hangs, Ok(answer)) => {
                assert_matches!(answer, Err(PolicyError::Elapsed(_)));
            }
            (End::Panics, Err(_)) => {}
            (_, answer) => panic!("{end:?}: {answer:?}"),
        }
        assert_eq!((count.get(), attempts.get()), (1, 1), "{end:?}");
        assert_eq!(breaker.stats().calls, 1);
    }
}

async fn a_rejection_is_not_retried<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
    let attempts = Count::default();
    let policy = policy(&rt, &breaker, &permits, &attempts, LONG);
    let held = permits.try_acquire().unwrap();
    let refused = policy.run_once(async |_| Ok(1)).await;
    assert_matches!(refused, Err(PolicyError::Limited(_)));
    drop(held);
    breaker.force_open();
    let refused = policy.run_once(async |_| Ok(1)).await;
    assert_matches!(refused, Err(PolicyError::Open(_)));
    assert_eq!((attempts.get(), breaker.stats().refused), (2, 1));
}

/// If the calls of a retry are not idempotent, an inner hedge sends no second request.
async fn a_retry_that_is_not_idempotent_is_not_hedged<R: Runtime>(rt: R) {
    let retry = RETRY.idempotent(false).any_error().build().unwrap();
    let hedge = Hedge::after(ms(2)).unwrap();
    let policy = Policy::builder(&rt).retry(retry).hedge(hedge).build().unwrap();
    let (count, clock) = (Count::default(), rt.clone());
    let calls = count.clone();
    let answer = policy.run(async move |_| {
        clock.sleep(ms(8)).await;
        Ok::<_, String>(calls.up())
    });
    assert_eq!(answer.await, Ok(1));
}

async fn a_retry_and_a_hedge_alone_make_one_call_too<R: Runtime>(rt: R) {
    let count = Count::default();
    let calls = count.clone();
    let retry = RETRY.any_error().build().unwrap();
    let failed = retry.run_once(&rt, async move |_: Attempt| Err::<(), _>(calls.up())).await;
    let failed = failed.unwrap_err();
    assert_eq!((failed.attempts, failed.reason, failed.last), (1, GaveUp::Stopped, 1));

    let (calls, clock) = (count.clone(), rt.clone());
    let hedge = Hedge::after(ms(2)).unwrap();
    let answer = hedge.run_once(&rt, async move |_: Attempt| {
        let call = calls.up();
        clock.sleep(ms(8)).await;
        Ok::<_, String>(call)
    });
    assert_eq!((answer.await, count.get()), (Ok(2), 2));
}

on_every_runtime!(
    seeds = 10;
    a_timeout_is_retried_only_if_configured,
    the_call_is_made_once_however_it_ends,
    a_rejection_is_not_retried,
    a_retry_that_is_not_idempotent_is_not_hedged,
    a_retry_and_a_hedge_alone_make_one_call_too,
);
