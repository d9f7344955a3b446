//! A stream's later error can request a delay.

use std::time::Duration;

use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Cost, Fallback, OnlyRetryable, Policy, PolicySettings, Verdict};
use mtaio::{RetryAfter, Retryable};
use mtaio_sim::Sim;

use super::*;

const DELAY: Duration = Duration::from_secs(20);

fn throttled_midway() -> BoxStream<'static, Result<u32, RetryAfter>> {
    stream::iter([Ok(1), Err(RetryAfter::new(DELAY, "overloaded"))]).boxed()
}

fn only_retryable() -> Retry<OnlyRetryable> {
    Retry::builder().only_retryable().build().unwrap()
}

fn limiter(rt: &Sim) -> RateLimiter {
    RateLimiter::new(rt, Rate::per_second(1_000).unwrap(), 10).unwrap()
}

/// The pause of a limiter, in whole seconds.
fn pause_of(limiter: &RateLimiter) -> Option<u64> {
    Some(limiter.try_acquire().err()?.retry_after()?.as_secs())
}

/// Reads a stream that is throttled midway, and returns the pause of its endpoint.
async fn endpoint_pause(rt: &Sim, policy: &Policy<RetryAfter>) -> Option<Duration> {
    let endpoints = Endpoints::in_order([0, 1]).build(rt).unwrap();
    let reply = endpoints.run_stream(policy, async |_, _| Ok(throttled_midway())).await;
    assert_eq!(reply.unwrap().count().await, 2);

    let stats = endpoints.stats().endpoints;
    assert_eq!((stats[0].attempts, stats[0].failures, stats[0].throttled), (1, 1, 0));
    assert_eq!(stats[1].paused_for, None);
    stats[0].paused_for
}

async fn read_through(policy: &Policy<RetryAfter>) {
    let reply = policy.run_stream(async |_| Ok(throttled_midway())).await;
    assert_eq!(reply.unwrap().count().await, 2);
}

#[test]
fn a_later_retry_after_pauses_the_endpoint() {
    Sim::run(0, async |rt| {
        let plain = Policy::builder(&rt).retry(only_retryable()).build().unwrap();
        assert_eq!(endpoint_pause(&rt, &plain).await, Some(DELAY));
        assert_eq!(endpoint_pause(&rt, &plain.with_cost(&Cost::new(1))).await, Some(DELAY));

        let classify = |_: &RetryAfter| Verdict::After(ms(7_000));
        let retry = Retry::builder().classify(classify).build().unwrap();
        let custom = Policy::builder(&rt).retry(retry).build().unwrap();
        assert_eq!(endpoint_pause(&rt, &custom).await, Some(ms(7_000)));

        let settings = Policy::builder(&rt).settings(&PolicySettings::default(), classify).unwrap();
        assert_eq!(endpoint_pause(&rt, &settings.build().unwrap()).await, Some(ms(7_000)));
    });
}

#[test]
fn a_retry_without_a_classifier_pauses_no_endpoint() {
    Sim::run(0, async |rt| {
        let policy = Policy::builder(&rt).retry(retry()).build().unwrap();
        assert_eq!(endpoint_pause(&rt, &policy).await, None);
    });
}

#[test]
fn a_call_that_waits_for_the_permit_of_a_throttled_stream_waits_out_the_pause() {
    Sim::run(0, async |rt| {
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let endpoints = Endpoints::in_order([0])
            .configure(move |_, endpoint| Ok(endpoint.concurrency_limit(&permits)))
            .build(&rt)
            .unwrap();
        let policy = Policy::builder(&rt).retry(only_retryable()).build().unwrap();
        let call = || endpoints.run_stream(&policy, async |_, _| Ok(throttled_midway()));

        let first = call().await.unwrap();
        let began = rt.now();
        let (second, _) = futures::join!(call(), first.count());
        assert!(second.is_ok());
        assert_eq!(rt.now() - began, DELAY);
    });
}

#[test]
fn a_later_retry_after_pauses_the_limiter_of_a_policy() {
    Sim::run(0, async |rt| {
        let rate = limiter(&rt);
        let capped = Policy::builder(&rt).pause_on_retry_after(&rate, ms(5_000));
        read_through(&capped.build().unwrap()).await;
        assert_eq!(pause_of(&rate), Some(5));

        let rate = limiter(&rt);
        let classify = |_: &RetryAfter| Verdict::After(ms(7_000));
        let custom = Policy::builder(&rt).pause_on_retry_after_with(&rate, DELAY, classify);
        read_through(&custom.build().unwrap()).await;
        assert_eq!(pause_of(&rate), Some(7));

        let rate = limiter(&rt);
        let settings = Policy::builder(&rt)
            .settings(&PolicySettings::default(), OnlyRetryable)
            .unwrap()
            .pause_on_retry_after(&rate, DELAY);
        read_through(&settings.build().unwrap()).await;
        assert_eq!(pause_of(&rate), Some(20));
    });
}

#[test]
fn the_stream_of_a_fallback_does_not_pause_the_limiter() {
    Sim::run(0, async |rt| {
        let rate = limiter(&rt);
        let fallback = Fallback::with(async |_: PolicyError<RetryAfter>| {
            Ok::<_, PolicyError<RetryAfter>>(PolicyStream::new(throttled_midway()))
        });
        let policy = Policy::builder(&rt).pause_on_retry_after(&rate, DELAY);
        let policy = policy.timeout(ms(10)).build().unwrap();

        let reply = fallback.run(policy.run_stream(async |_| Ok(stream::pending()))).await;
        assert_eq!(reply.unwrap().count().await, 2);
        assert_eq!(pause_of(&rate), None);
    });
}
