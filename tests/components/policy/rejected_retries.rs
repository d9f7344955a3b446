//! If a circuit breaker or limiter rejects a retry, the error keeps the failure before it.

use std::assert_matches;
use std::error::Error as StdError;
use std::fmt;

use mtaio::Runtime;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::monitor::{PolicyCounts, Registry};
use mtaio::policy::{Attempt, CircuitBreaker, GaveUp, Policy, PolicyError, PolicyEvent, Retry};
use mtaio_test::{LONG, lets_others_run, ms, on_every_runtime};

#[derive(Clone, Copy, Debug, PartialEq)]
struct Status(u16);

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}", self.0)
    }
}

impl StdError for Status {}

/// Returns the first error of type `E` among `error` and its sources.
fn find<'a, E: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a E> {
    error.downcast_ref().or_else(|| error.source().and_then(find))
}

fn exhausted<E>(error: &PolicyError<E>) -> GaveUp {
    match error {
        PolicyError::Exhausted(retries) => retries.reason,
        _ => panic!("expected `PolicyError::Exhausted`"),
    }
}

async fn the_last_failure_is_the_source<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).window(2).open_for(LONG).build().unwrap();
    let counts = PolicyCounts::new();
    let registry = Registry::new();
    let watched = counts.clone();
    registry.watch("calls", move || watched.clone()).unwrap();
    let retry = Retry::constant(ms(1)).max_attempts(5).any_error().build().unwrap();
    let policy =
        Policy::builder(&rt).listener(counts).retry(retry).breaker(&breaker).build().unwrap();

    let error = policy.run(async |_| Err::<(), _>(Status(503))).await.unwrap_err();
    assert_eq!(find::<Status>(&error), Some(&Status(503)));
    assert_eq!((exhausted(&error), error.last_failure()), (GaveUp::Open, Some(&Status(503))));
    assert!(matches!(error.last(), PolicyError::Open(_)) && error.is_refused());
    let text = error.to_string();
    assert!(text.contains("status 503") && text.contains("(the breaker is open)"), "{text}");
    assert!(!text.contains("not retryable"), "{text}");
    assert!(error.clone().into_failed().is_err());
    assert_eq!(error.into_last_failure(), Ok(Status(503)));

    let refused = policy.run(async |_| Err::<(), _>(Status(503))).await.unwrap_err();
    assert_matches!(refused, PolicyError::Open(_));
    assert_eq!(refused.clone().into_last_failure(), Err(refused));
    let metrics = registry.render();
    for (reason, count) in [("open", 2), ("stopped", 0)] {
        let line =
            format!("mtaio_policy_gave_up_total{{name=\"calls\",reason=\"{reason}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
}

/// The same for a limiter.
async fn a_limiters_rejection_keeps_the_last_failure_too<R: Runtime>(rt: R) {
    let permits = ConcurrencyLimiter::new(&rt, 1).unwrap().max_waiting(0);
    let others = permits.clone();
    // Takes the permit during the backoff.
    let taker = move |event: &PolicyEvent| {
        if let PolicyEvent::Retry { .. } = event {
            std::mem::forget(others.try_acquire().unwrap());
        }
    };
    let retry = Retry::constant(ms(1)).max_attempts(2).listener(taker).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).concurrency_limit(&permits).build().unwrap();
    let error = policy.run(async |_| Err::<(), _>(Status(500))).await.unwrap_err();
    assert_matches!(error.last(), PolicyError::Limited(_), "{error}");
    assert_eq!(exhausted(&error), GaveUp::Attempts);
    assert_eq!(find::<Status>(&error), Some(&Status(500)));
    assert_eq!(error.into_last_failure(), Ok(Status(500)));
}

/// An attempt that timed out has no error of the call. An older one is not its reason.
async fn a_timeout_does_not_report_an_earlier_failure_as_its_cause<R: Runtime>(rt: R) {
    let retry = Retry::constant(ms(1)).max_attempts(2).any_error().build().unwrap();
    let policy = Policy::builder(&rt).retry(retry).timeout(ms(20)).build().unwrap();
    let error = policy.run(async |attempt: Attempt| match attempt.number() {
        1 => Err::<(), _>(Status(500)),
        _ => std::future::pending().await,
    });
    let error = error.await.unwrap_err();
    assert!(error.elapsed().is_some() && error.last_failure().is_none(), "{error}");
    assert_eq!(error.clone().into_last_failure(), Err(error));
}

async fn a_loop_of_calls_yields<R: Runtime>(rt: R) {
    let breaker = CircuitBreaker::builder(&rt).build().unwrap();
    breaker.force_open();
    let calls = async { while breaker.run(async { Ok::<_, ()>(()) }).await.is_err() {} };
    lets_others_run(&rt, calls).await;
    let policy = Policy::builder(&rt).breaker(&breaker).build().unwrap();
    let calls = async { while policy.run(async |_| Ok::<_, ()>(())).await.is_err() {} };
    lets_others_run(&rt, calls).await;
    let policy = Policy::builder(&rt).timeout(ms(1_000)).build().unwrap();
    let calls = async { while policy.run(async |_| Ok::<_, ()>(())).await.is_ok() {} };
    lets_others_run(&rt, calls).await;
}

on_every_runtime!(
    seeds = 10;
    the_last_failure_is_the_source,
    a_limiters_rejection_keeps_the_last_failure_too,
    a_timeout_does_not_report_an_earlier_failure_as_its_cause,
    a_loop_of_calls_yields,
);
