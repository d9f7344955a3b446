//! Calls that wait for an open breaker, last attempts, and the defaults of the short constructors.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::policy::{
    Attempt, BreakerState, CircuitBreaker, GaveUp, Policy, PolicyError, PolicyEvent, Retry,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

use crate::policy::Count;

/// A breaker that opens after one failure.
fn breaker<R: Runtime>(rt: &R, open_for: Duration) -> CircuitBreaker {
    CircuitBreaker::builder(rt).window(1).open_for(open_for).probes(1).build().unwrap()
}

async fn work_that_can_wait_outlasts_an_open_breaker<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, ms(20));
    let retry =
        Retry::constant(ms(1)).max_attempts(3).wait_for_breaker().any_error().build().unwrap();
    let patient = Policy::builder(&rt).retry(retry).breaker(&breaker).build().unwrap();
    let hasty = Policy::builder(&rt).breaker(&breaker).build().unwrap();
    // Each failure opens the breaker, and the waits in between don't count as attempts.
    let result = patient.run(async |attempt: Attempt| match attempt.number() {
        3 => Ok(3),
        _ => Err("down"),
    });
    assert_eq!(result.await, Ok(3));

    // A call that must not be retried waits too, since it was not made.
    assert_eq!(hasty.run(async |_| Err::<(), _>("down")).await, Err(PolicyError::Failed("down")));
    let count = Count::default();
    let calls = count.clone();
    let fail = async move |_| {
        calls.up();
        Err::<(), _>("still down")
    };
    assert_eq!(patient.run_once(fail).await, Err(PolicyError::Failed("still down")));
    assert_eq!(count.get(), 1);
}

async fn a_wait_for_the_breaker_ends_at_the_deadline_and_if_it_is_forced_open<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, LONG);
    let retry = Retry::constant(ms(1)).wait_for_breaker().any_error().build().unwrap();
    let policy =
        Policy::builder(&rt).deadline(ms(100)).retry(retry).breaker(&breaker).build().unwrap();
    breaker.try_begin().unwrap().failure();
    let late = policy.run(async |_| Ok::<_, String>(())).await;
    assert_matches!(late, Err(PolicyError::Open(_)));

    breaker.force_open();
    let retry = Retry::constant(ms(1)).wait_for_breaker().any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).breaker(&breaker).build().unwrap();
    let forced = policy.run(async |_| Ok::<_, String>(())).await;
    assert_matches!(forced, Err(PolicyError::Open(open)) if open.is_forced());
}

/// Many callers wait for one breaker. Its probes decide, and the others follow.
async fn all_that_wait_are_served_after_the_outage<R: Runtime>(rt: R) {
    let breaker = breaker(&rt, ms(20));
    let retry =
        Retry::constant(ms(1)).unlimited_attempts().wait_for_breaker().any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).breaker(&breaker).build().unwrap();
    let back = rt.now() + ms(50);
    let callers: Vec<_> = (0..10)
        .map(|_| {
            let (clock, policy) = (rt.clone(), policy.clone());
            rt.spawn(async move {
                let call = async move |_: Attempt| {
                    if clock.now() < back { Err("down") } else { Ok(()) }
                };
                policy.run(call).await
            })
        })
        .collect();
    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(()));
    }
    assert_eq!(breaker.state(), BreakerState::Closed);
}

on_every_runtime!(seeds = 20; all_that_wait_are_served_after_the_outage);

in_virtual_time!(
    seeds = 20;
    work_that_can_wait_outlasts_an_open_breaker,
    a_wait_for_the_breaker_ends_at_the_deadline_and_if_it_is_forced_open,
);

#[test]
fn a_last_attempt_uses_the_time_before_the_deadline() {
    Sim::run(0, |rt| async move {
        let begins = Arc::new(Mutex::new(Vec::new()));
        let retry = Retry::constant(ms(70)).unlimited_attempts().any_error();
        for (retry, expected) in [
            (retry.clone(), vec![0, 70, 140]),
            (retry.clone().last_attempt(ms(15)), vec![0, 70, 140, 185]),
            (retry.clone().last_attempt(ms(130)), vec![0, 70]),
            (retry.max_attempts(2).last_attempt(ms(15)), vec![0, 70]),
        ] {
            let policy = Policy::builder(&rt).deadline(ms(200)).retry(retry.build().unwrap());
            let policy = policy.build().unwrap();
            let (clock, start, log) = (rt.clone(), rt.now(), Arc::clone(&begins));
            let failed = policy.run(async move |_| {
                log.lock().unwrap().push((clock.now() - start).as_millis());
                Err::<(), _>("busy")
            });
            let failed = failed.await.unwrap_err();
            assert_eq!(failed.failed(), Some(&"busy"));
            assert_eq!(std::mem::take(&mut *begins.lock().unwrap()), expected);
        }
        // Without a deadline there is nothing to hurry for.
        let retry = Retry::constant(ms(70)).last_attempt(ms(15)).any_error().build().unwrap();
        let error = retry.run(&rt, async |_: Attempt| Err::<(), _>("busy")).await.unwrap_err();
        assert_eq!((error.attempts, error.reason), (3, GaveUp::Attempts));
        let refused =
            Retry::builder().last_attempt(Duration::ZERO).any_error().build().unwrap_err();
        assert_eq!(refused.field(), "last_attempt");
    });
}

#[test]
fn the_short_constructors_have_the_defaults_of_settings() {
    Sim::run(0, |rt| async move {
        let pauses = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&pauses);
        let retry =
            Retry::builder().max_attempts(200).any_error().listener(move |event: &PolicyEvent| {
                if let PolicyEvent::Retry { delay, .. } = event {
                    log.lock().unwrap().push(*delay);
                }
            });
        let retry = retry.build().unwrap();
        assert!(retry.run(&rt, async |_: Attempt| Err::<(), _>("busy")).await.is_err());
        let pauses = std::mem::take(&mut *pauses.lock().unwrap());
        assert!(pauses[0] <= ms(100) && pauses[1] <= ms(200), "{pauses:?}");
        let longest = pauses.iter().max().unwrap();
        assert!((ms(9_000)..=ms(10_000)).contains(longest), "{longest:?}");
        assert!(pauses.iter().min().unwrap() < &ms(1_000), "the default should be full jitter");

        let error = Retry::builder()
            .any_error()
            .build()
            .unwrap()
            .run(&rt, async |_: Attempt| Err::<(), _>(1))
            .await;
        assert_eq!(error.unwrap_err().attempts, 3);

        let breaker = CircuitBreaker::builder(&rt).window(1).build().unwrap();
        breaker.try_begin().unwrap().failure();
        let open = breaker.try_begin().err().unwrap();
        assert_eq!(open.retry_after(), Some(ms(5_000)));
        let refused = CircuitBreaker::builder(&rt).probes(0).build().unwrap_err();
        assert_eq!(refused.field(), "probes");
    });
}
