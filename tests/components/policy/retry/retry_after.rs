//! Delays that an error asks for: their limit, and how they spread out the callers.

use std::sync::Arc;
use std::time::Duration;

use mtaio::policy::{
    Attempt, Classify, GaveUp, PolicyEvent, Retry, RetryBuilder, RetryError, Verdict,
};
use mtaio::time::Jitter;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::on_every_runtime;

use crate::policy::retry::{SECOND, ms};

on_every_runtime!(
    seeds = 10;
    a_delay_above_the_maximum_ends_the_retry_immediately,
    a_spread_delay_is_never_shorter_than_requested,
);

const DAY: Duration = Duration::from_hours(24);

async fn a_delay_above_the_maximum_ends_the_retry_immediately<R: Runtime>(rt: R) {
    let retry = Retry::exponential(ms(1)).max_delay(2 * SECOND);
    let retry = retry.classify(|_: &&str| Verdict::After(DAY)).build().expect("valid settings");
    let error = retry.run(&rt, async |_: Attempt| Err::<(), _>("busy")).await;
    let error = error.expect_err("the call should fail");
    assert_eq!((error.attempts, error.reason, error.last), (1, GaveUp::RetryAfter, "busy"));
    assert!(error.to_string().contains("longer than `max_retry_after`"), "{error}");
}

/// A server that asks all callers to retry after the same delay.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Busy(Duration);

impl Retryable for Busy {
    fn is_retryable(&self) -> bool {
        true
    }

    fn retry_after(&self) -> Option<Duration> {
        Some(self.0)
    }
}

async fn a_spread_delay_is_never_shorter_than_requested<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).max_retry_after(ms(50)).spread_retry_after();
    let retry = retry.only_retryable().build().expect("valid settings");
    let begun = rt.now();
    let answer = retry.run(&rt, async |attempt: Attempt| match attempt.number() {
        1 => Err(Busy(ms(20))),
        _ => Ok(()),
    });
    assert_eq!(answer.await, Ok(()));
    assert!(rt.now() - begun >= ms(20));
    let error = retry.run(&rt, async |_: Attempt| Err::<(), _>(Busy(ms(51)))).await;
    assert_eq!(error.expect_err("the call should fail").reason, GaveUp::RetryAfter);
}

/// The delays of 100 callers that a server asks to wait for `hint`.
fn waits<C>(retry: Retry<C>, hint: Duration) -> Vec<Result<Duration, RetryError<Busy>>>
where
    C: Classify<Busy> + Send + Sync + 'static,
{
    Sim::run(0, |rt| async move {
        let (retry, begun) = (Arc::new(retry), rt.now());
        let callers: Vec<_> = (0..100)
            .map(|_| {
                let (clock, retry) = (rt.clone(), Arc::clone(&retry));
                rt.spawn(async move {
                    let call = async |attempt: Attempt| match attempt.number() {
                        1 => Err(Busy(hint)),
                        _ => Ok(clock.now() - begun),
                    };
                    retry.run(&clock, call).await
                })
            })
            .collect();
        let mut waits = Vec::new();
        for caller in callers {
            waits.push(caller.await.expect("the task should finish"));
        }
        waits
    })
}

#[test]
fn the_bound_is_a_minute_unless_it_is_set() {
    let minute = 60 * SECOND;
    let retry = |longest: Option<Duration>| {
        let retry = longest.map_or(Retry::constant(ms(1)), |longest| {
            Retry::constant(ms(1)).max_retry_after(longest)
        });
        retry.only_retryable().build().unwrap()
    };
    assert_eq!(waits(retry(None), minute), vec![Ok(minute); 100]);
    for (longest, hint) in [(None, minute + ms(1)), (Some(SECOND), ms(1_001))] {
        let error = waits(retry(longest), hint).remove(0).unwrap_err();
        assert_eq!((error.reason, error.last), (GaveUp::RetryAfter, Busy(hint)));
    }
    assert_eq!(waits(retry(Some(2 * DAY)), DAY), vec![Ok(DAY); 100]);
}

#[test]
fn spread_callers_return_one_by_one_and_never_early() {
    let retry = Retry::exponential(ms(100)).spread_retry_after().only_retryable();
    let mut waits = waits(retry.build().unwrap(), SECOND);
    waits.sort_by_key(|wait| *wait.as_ref().unwrap());
    waits.dedup();
    assert_eq!(waits.len(), 100, "all delays should differ");
    let (first, last) = (waits[0].unwrap(), waits[99].unwrap());
    assert!(first >= SECOND && last <= ms(1_500), "{first:?} to {last:?}");
    assert!(last - first > ms(400), "{first:?} to {last:?}");
}

/// `Retry-After: 0`, or a date in the past, doesn't disable the backoff.
#[test]
fn a_hint_of_zero_counts_as_none() {
    Sim::run(0, |rt| async move {
        let retry = Retry::exponential(ms(100)).max_attempts(4);
        let begun = rt.now();
        let hinted = retry.clone().only_retryable().build().unwrap();
        let error = hinted.run(&rt, async |_: Attempt| Err::<(), _>(Busy(Duration::ZERO))).await;
        assert_eq!(error.unwrap_err().elapsed, ms(700));
        assert_eq!(rt.now() - begun, ms(700));
        // If the function chooses no delay, there is none.
        let exact = retry.classify(|_: &Busy| Verdict::After(Duration::ZERO)).build();
        let exact = exact.unwrap();
        let error = exact.run(&rt, async |_: Attempt| Err::<(), _>(Busy(SECOND))).await;
        assert_eq!(error.unwrap_err().elapsed, Duration::ZERO);
    });
}

/// A server that asks for no delay at all doesn't disable the backoff.
#[test]
fn a_spread_delay_is_never_shorter_than_the_backoff() {
    const RETRY: RetryBuilder = Retry::exponential(ms(100)).max_attempts(4).spread_retry_after();
    let pauses = |retry: RetryBuilder| {
        let (heard, pauses) = std::sync::mpsc::channel();
        let heard = std::sync::Mutex::new(heard);
        let retry = retry.only_retryable().listener(move |event: &PolicyEvent| {
            if let PolicyEvent::Retry { delay, .. } = event {
                let heard = heard.lock().unwrap();
                heard.send(*delay).unwrap();
            }
        });
        Sim::run(0, |rt| async move {
            let retry = retry.build().unwrap();
            let error = retry.run(&rt, async |_: Attempt| Err::<(), _>(Busy(Duration::ZERO))).await;
            assert_eq!(error.unwrap_err().attempts, 4);
        });
        pauses.iter().collect::<Vec<_>>()
    };
    for (pause, backoff) in pauses(RETRY).into_iter().zip([ms(100), ms(200), ms(400)]) {
        assert!(
            (backoff..=backoff * 3 / 2).contains(&pause),
            "delay {pause:?} for a backoff of {backoff:?}"
        );
    }
    let jittered = pauses(RETRY.jitter(Jitter::Full));
    assert!(jittered.iter().all(|pause| !pause.is_zero()), "{jittered:?}");
}
