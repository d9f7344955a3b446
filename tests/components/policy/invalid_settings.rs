//! Policies that `build` rejects, with the messages.

use std::time::Duration;

use mtaio::batch::Batcher;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Always, Builder, CircuitBreaker, Hedge, Limit, Policy, Retry};
use mtaio_sim::Sim;
use mtaio_test::ms;

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn refused(builder: Builder<()>, text: &str) {
    match builder.build() {
        Ok(_) => panic!("expected the error: {text}"),
        Err(error) => assert_eq!(error.to_string(), text),
    }
}

#[track_caller]
fn built(builder: Builder<()>) {
    if let Err(error) = builder.build() {
        panic!("{error}");
    }
}

#[track_caller]
fn misplaced(builder: Builder<()>, start: &str) {
    let error = builder.build().unwrap_err().to_string();
    assert!(error.starts_with(start) && error.ends_with("nest two policies"), "{error}");
}

fn on_a_runtime(body: fn(Sim)) {
    Sim::run(0, async move |rt| body(rt));
}

fn retry() -> Retry<Always> {
    Retry::constant(ms(1)).any_error().build().unwrap()
}

fn hedge(delay: Duration) -> Hedge {
    Hedge::after(delay).unwrap()
}

#[test]
fn invalid_stages_around_a_retry() {
    on_a_runtime(|rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        misplaced(
            Policy::builder(&rt).breaker_with(&breaker, |(): &()| true).retry(retry()),
            "invalid `breaker`: outside `retry`",
        );
        misplaced(
            Policy::builder(&rt)
                .breaker_with(&breaker, |(): &()| true)
                .concurrency_limit(&permits)
                .retry(retry()),
            "invalid `breaker`: outside `retry`",
        );
        misplaced(
            Policy::builder(&rt).timeout(SECOND).retry(retry()),
            "invalid `timeout`: outside `retry`",
        );
        misplaced(
            Policy::builder(&rt).hedge(hedge(SECOND)).retry(retry()),
            "invalid `hedge`: outside `retry`",
        );
        misplaced(
            Policy::builder(&rt).retry(retry()).rate_limit(&permits).retry(retry()),
            "invalid `retry`: inside another `retry`",
        );
        let others = ConcurrencyLimiter::new(&rt, 1).unwrap();
        built(Policy::builder(&rt).concurrency_limit(&permits).rate_limit(&others).retry(retry()));
        built(
            Policy::builder(&rt)
                .retry(retry())
                .breaker_with(&breaker, |(): &()| true)
                .concurrency_limit(&permits),
        );
        built(
            Policy::builder(&rt)
                .retry(retry())
                .concurrency_limit(&permits)
                .breaker_with(&breaker, |(): &()| true),
        );
    });
}

#[test]
fn unreachable_time_limits() {
    on_a_runtime(|rt| {
        let around = "no more than the `deadline` around it";
        refused(
            Policy::builder(&rt).deadline(SECOND).timeout(2 * SECOND),
            &format!("invalid `timeout`: 2s, expected {around}"),
        );
        refused(
            Policy::builder(&rt).deadline(SECOND).retry(retry()).timeout(2 * SECOND),
            &format!("invalid `timeout`: 2s, expected {around}"),
        );

        built(Policy::builder(&rt).deadline(SECOND).timeout(SECOND));

        let patient = Retry::constant(ms(1)).max_time(2 * SECOND).any_error().build().unwrap();
        refused(
            Policy::builder(&rt).deadline(SECOND).retry(patient.clone()),
            "invalid `max_time`: 2s, expected no more than the `deadline` around it",
        );
        built(Policy::builder(&rt).deadline(2 * SECOND).retry(patient));
        misplaced(
            Policy::builder(&rt).retry(retry()).deadline(SECOND),
            "invalid `deadline`: inside `retry`",
        );
        misplaced(
            Policy::builder(&rt).deadline(2 * SECOND).deadline(SECOND),
            "invalid `deadline`: inside another `deadline`",
        );
        for time in [Duration::ZERO, Duration::MAX] {
            let allowed = "expected more than zero and at most 100 years";
            refused(
                Policy::builder(&rt).timeout(time),
                &format!("invalid `timeout`: {time:?}, {allowed}"),
            );
            refused(
                Policy::builder(&rt).deadline(time),
                &format!("invalid `deadline`: {time:?}, {allowed}"),
            );
        }
    });
}

#[test]
fn hedges_that_never_call() {
    on_a_runtime(|rt| {
        let around = "invalid `hedge`: 1s, expected less than the `deadline` around it";
        refused(Policy::builder(&rt).deadline(SECOND).hedge(hedge(SECOND)), around);

        refused(
            Policy::builder(&rt).hedge(hedge(SECOND)).timeout(SECOND),
            "invalid `hedge`: 1s, expected less than the `timeout` inside it",
        );
        built(Policy::builder(&rt).deadline(3 * SECOND).hedge(hedge(SECOND)).timeout(2 * SECOND));
        misplaced(
            Policy::builder(&rt).hedge(hedge(SECOND)).hedge(hedge(SECOND)),
            "invalid `hedge`: inside another `hedge`",
        );
        misplaced(
            Policy::builder(&rt).hedge(hedge(SECOND)).deadline(2 * SECOND),
            "invalid `deadline`: inside `hedge`",
        );
    });
}

#[test]
fn two_breakers_and_no_weight() {
    on_a_runtime(|rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        let other = CircuitBreaker::builder(&rt).build().unwrap();
        for second in [&breaker, &other] {
            let policy = Policy::builder(&rt).breaker(&breaker).breaker(second);
            misplaced(policy, "invalid `breaker`: inside another `breaker`");
        }

        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        refused(
            Policy::builder(&rt).limit(Limit::new(&permits).weight(0)),
            "invalid `weight`: 0, expected 1 or more",
        );
    });
}

/// A call that holds the last permit would wait for itself.
#[test]
fn one_limiter_twice() {
    on_a_runtime(|rt| {
        let permits = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let others = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let adaptive = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
        let rate = RateLimiter::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();
        let same = "the same as one outside of it, expected each limiter once";
        refused(
            Policy::builder(&rt)
                .concurrency_limit(&permits)
                .retry(retry())
                .concurrency_limit(&permits.clone()),
            &format!("invalid `concurrency_limit`: {same}"),
        );
        refused(
            Policy::builder(&rt).concurrency_limit(&permits).rate_limit(&permits),
            &format!("invalid `rate_limit`: {same}"),
        );
        refused(
            Policy::builder(&rt)
                .limit(Limit::new(&adaptive))
                .concurrency_limit(&permits)
                .concurrency_limit(&adaptive),
            &format!("invalid `concurrency_limit`: {same}"),
        );
        built(
            Policy::builder(&rt)
                .concurrency_limit(&permits)
                .concurrency_limit(&others)
                .concurrency_limit(&adaptive),
        );
        // A rate limit refills over time: a call waits a little longer, but doesn't deadlock.
        built(Policy::builder(&rt).rate_limit(&rate).retry(retry()).rate_limit(&rate));
    });
}

#[test]
fn invalid_settings_of_single_stages() {
    assert_eq!(
        Hedge::after(Duration::ZERO).unwrap_err().to_string(),
        "invalid `after`: 0ns, expected more than zero and at most 100 years",
    );
    for calls in [0, 1, 101] {
        let refused = hedge(SECOND).max_calls(calls).unwrap_err();
        assert_eq!(refused.to_string(), format!("invalid `max_calls`: {calls}, expected 2 to 100"));
    }
    on_a_runtime(|rt| {
        let batcher = || {
            Batcher::builder_in_order(&rt, async |inputs: Vec<u8>| {
                inputs.into_iter().map(Ok::<_, ()>).collect()
            })
        };
        assert_eq!(
            batcher().max_size(0).build().unwrap_err().to_string(),
            "invalid `max_size`: 0, expected 1 to 1000000",
        );
        assert_eq!(batcher().max_delay(Duration::ZERO).build().unwrap_err().field(), "max_delay");
    });
}
