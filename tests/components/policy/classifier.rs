//! A policy has one classifier, which its retry and its breaker follow.

use std::future::{pending, ready};
use std::io::{self, ErrorKind};

use anyhow::anyhow;
use mtaio::executor::RunError;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{
    Attempt, CircuitBreaker, OnlyRetryable, Policy, PolicySettings, Retry, Verdict,
};
use mtaio::time::{Deadline, Elapsed, timeout};
use mtaio::{GiveUp, JoinError, RetryAfter, Retryable, Runtime, RuntimeExt};
use mtaio_test::{LONG, in_virtual_time, ms, on_every_runtime};

/// It doesn't implement `is_outage`.
#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum ApiError {
    NotFound,
    Unavailable,
    Late(Elapsed),
}

impl Retryable for ApiError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::NotFound => false,
            Self::Unavailable => true,
            Self::Late(elapsed) => elapsed.is_retryable(),
        }
    }
}

async fn not_found(_: Attempt) -> anyhow::Result<()> {
    Err(GiveUp::new("404").into())
}

async fn down(_: Attempt) -> anyhow::Result<()> {
    Err(anyhow!("503"))
}

fn breaker(rt: &impl Runtime) -> CircuitBreaker {
    CircuitBreaker::builder(rt).build().unwrap()
}

/// Returns the breaker's successes and failures.
fn counts(breaker: &CircuitBreaker) -> (u64, u64) {
    let stats = breaker.stats();
    (stats.calls - stats.failures, stats.failures)
}

async fn the_default_retry_stops_at_a_give_up_and_honors_a_requested_delay<R: Runtime>(rt: R) {
    let retry = Retry::default();
    assert_eq!(retry.run(&rt, not_found).await.unwrap_err().attempts, 1);
    assert_eq!(retry.run(&rt, down).await.unwrap_err().attempts, 3);

    let busy = async |_: Attempt| Err::<(), _>(anyhow!(RetryAfter::new(ms(5_000), "429")));
    assert!(retry.run(&rt, busy).await.unwrap_err().elapsed >= ms(10_000));
}

async fn permanent_errors_do_not_open_a_breaker_stage<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let policy = Policy::builder(&rt).retry(Retry::default()).breaker(&breaker).build().unwrap();
    for _ in 0..20 {
        assert!(!policy.run_once(not_found).await.unwrap_err().is_refused());
    }
    assert_eq!(counts(&breaker), (20, 0));

    for _ in 0..20 {
        policy.run_once(down).await.unwrap_err();
    }
    assert_eq!(breaker.stats().opened, 1);
}

async fn a_breaker_stage_follows_each_kind_of_classifier<R: Runtime>(rt: R) {
    macro_rules! check {
        ($method:ident($($argument:expr)?)) => {
            let breaker = breaker(&rt);
            let retry = Retry::builder().$method($($argument)?).build().unwrap();
            let policy = Policy::builder(&rt).retry(retry).breaker(&breaker).build().unwrap();
            policy.run_once(|_| ready(Err::<(), _>(ApiError::NotFound))).await.unwrap_err();
            assert_eq!(counts(&breaker), (1, 0), stringify!($method));
            policy.run_once(|_| ready(Err::<(), _>(ApiError::Unavailable))).await.unwrap_err();
            assert_eq!(counts(&breaker), (1, 1), stringify!($method));
        };
    }

    check!(only_retryable());
    check!(give_up_if(|error: &ApiError| matches!(error, ApiError::NotFound)));
    check!(classify(|error: &ApiError| Verdict::of(error)));
}

async fn a_breaker_stage_follows_the_classifier_past_limiters<R: Runtime>(rt: R) {
    let limiter = || RateLimiter::new(&rt, Rate::per_second(100).unwrap(), 100);
    let retry = || Retry::builder().only_retryable().build().unwrap();
    let missing = |_| ready(Err::<(), _>(ApiError::NotFound));
    let breaker = breaker(&rt);

    let limited = || Policy::builder(&rt).rate_limit(&limiter().unwrap());
    let first = limited().retry(retry()).breaker(&breaker).build().unwrap();
    first.run(missing).await.unwrap_err();

    let both = limited().retry(retry()).rate_limit(&limiter().unwrap()).breaker(&breaker);
    both.build().unwrap().run(missing).await.unwrap_err();
    assert_eq!(counts(&breaker), (2, 0));
}

async fn the_breaker_of_settings_follows_a_function<R: Runtime>(rt: R) {
    let classify = |error: &io::Error| match error.kind() {
        ErrorKind::NotFound => Verdict::Stop,
        _ => Verdict::Again,
    };
    let policy = Policy::builder(&rt).settings(&PolicySettings::default(), classify).unwrap();
    let policy = policy.build().unwrap();
    for kind in [ErrorKind::NotFound, ErrorKind::NotFound, ErrorKind::TimedOut] {
        policy.run_once(|_| ready(Err::<(), _>(kind.into()))).await.unwrap_err();
    }

    let stats = policy.breaker_stats().unwrap();
    assert_eq!((stats.calls, stats.failures), (3, 1));
}

async fn an_extra_breaker_follows_the_classifier_of_settings<R: Runtime>(rt: R) {
    let shared = breaker(&rt);
    let settings = PolicySettings { breaker: None, ..PolicySettings::default() };
    let policy = Policy::builder(&rt).settings(&settings, OnlyRetryable).unwrap().breaker(&shared);
    let policy = policy.build().unwrap();

    policy.run_once(|_| ready(Err::<(), _>(ApiError::NotFound))).await.unwrap_err();
    policy.run_once(|_| ready(Err::<(), _>(ApiError::Unavailable))).await.unwrap_err();
    assert_eq!(counts(&shared), (1, 1));
}

async fn two_policies_with_different_errors_share_a_breaker<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let first = Policy::builder(&rt).breaker(&breaker).build().unwrap();
    let second = Policy::builder(&rt).breaker(&breaker).build().unwrap();

    first.run(|_| ready(Err::<(), _>(GiveUp::new("404")))).await.unwrap_err();
    second.run(|_| ready(Err::<(), _>(io::Error::other("down")))).await.unwrap_err();
    assert_eq!(counts(&breaker), (1, 1));
}

/// A panic isn't retryable, but it doesn't show that the service is healthy.
async fn a_panic_that_became_an_error_is_a_failure<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let crashed = rt.spawn_isolated(async { panic!("a bug in the driver") });
    let JoinError::Panicked(panic) = crashed.await.unwrap_err() else { panic!("expected a panic") };

    breaker.run(ready(Err::<(), _>(RunError::from(panic)))).await.unwrap_err();
    assert_eq!(counts(&breaker), (0, 1));
}

async fn a_predicate_overrules_the_classifier<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let policy = Policy::builder(&rt).retry(Retry::default());
    let policy = policy.breaker_with(&breaker, |_: &anyhow::Error| true).build().unwrap();
    policy.run_once(not_found).await.unwrap_err();
    assert_eq!(counts(&breaker), (0, 1));
}

async fn a_breaker_without_a_retry_recognizes_a_give_up<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    breaker.run(not_found(Attempt::FIRST)).await.unwrap_err();
    breaker.wrap(not_found)(Attempt::FIRST).await.unwrap_err();
    assert_eq!(counts(&breaker), (2, 0));
    breaker.run(down(Attempt::FIRST)).await.unwrap_err();
    breaker.run(ready(Err::<(), _>("down"))).await.unwrap_err();
    breaker.run(ready(Err::<(), _>(io::Error::other("down")))).await.unwrap_err();
    assert_eq!(counts(&breaker), (2, 3));
}

async fn a_breaker_stage_without_a_retry_recognizes_a_give_up<R: Runtime>(rt: R) {
    let breaker = breaker(&rt);
    let policy = Policy::builder(&rt).breaker(&breaker).timeout(LONG).build().unwrap();
    let calls = rt.spawn(async move {
        policy.run(not_found).await.unwrap_err();
        policy.run(not_found).await.unwrap_err();
        policy.run(down).await.unwrap_err();
    });
    calls.await.unwrap();
    assert_eq!(counts(&breaker), (2, 1));
}

async fn an_error_that_is_not_retryable_is_no_outage<R: Runtime>(rt: R) {
    let policy = Policy::standard(&rt, OnlyRetryable);
    for _ in 0..20 {
        let missing = policy.run(|_| ready(Err::<(), _>(ApiError::NotFound))).await;
        assert!(!missing.unwrap_err().is_refused());
    }
    assert_eq!(policy.breaker_stats().unwrap().failures, 0);
}

/// Such an error says nothing about the service, so it is neither a success nor a failure.
async fn a_missed_deadline_is_never_a_success<R: Runtime>(rt: R) {
    let hang = async || timeout(&rt, LONG, pending::<()>()).await;

    let breaker = breaker(&rt);
    let call = breaker.run(async { anyhow::Ok(hang().await?) });
    Deadline::after(&rt, ms(10)).attach(call).await.unwrap_err();
    assert_eq!(counts(&breaker), (0, 0));

    let policy = Policy::standard(&rt, OnlyRetryable);
    let call = policy.run(async |_| hang().await.map_err(ApiError::Late));
    Deadline::after(&rt, ms(10)).attach(call).await.unwrap_err();
    let stats = policy.breaker_stats().unwrap();
    assert_eq!(stats.calls, stats.failures);
}

#[cfg(feature = "tower")]
#[test]
fn a_breaker_layer_recognizes_a_give_up() {
    use std::error::Error;
    use std::future::Ready;
    use std::task::{Context, Poll};

    use tower_layer::Layer;
    use tower_service::Service;

    type BoxError = Box<dyn Error + Send + Sync>;

    /// Fails with its request.
    #[derive(Clone)]
    struct Echo;

    impl Service<BoxError> for Echo {
        type Response = ();
        type Error = BoxError;
        type Future = Ready<Result<(), BoxError>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, error: BoxError) -> Self::Future {
            ready(Err(error))
        }
    }

    mtaio_sim::Sim::run(0, async |rt| {
        let breaker = breaker(&rt);
        let policy = Policy::<BoxError>::builder(&rt).breaker(&breaker).build().unwrap();
        let mut service = policy.layer_once().layer(Echo);
        let calls = rt.spawn(async move {
            service.call(GiveUp::new("404").into()).await.unwrap_err();
            service.call("503".into()).await.unwrap_err();
        });
        calls.await.unwrap();
        assert_eq!(counts(&breaker), (1, 1));
    });
}

on_every_runtime!(
    seeds = 5;
    permanent_errors_do_not_open_a_breaker_stage,
    a_breaker_stage_follows_each_kind_of_classifier,
    a_breaker_stage_follows_the_classifier_past_limiters,
    the_breaker_of_settings_follows_a_function,
    an_extra_breaker_follows_the_classifier_of_settings,
    two_policies_with_different_errors_share_a_breaker,
    a_panic_that_became_an_error_is_a_failure,
    a_predicate_overrules_the_classifier,
    a_breaker_without_a_retry_recognizes_a_give_up,
    a_breaker_stage_without_a_retry_recognizes_a_give_up,
    an_error_that_is_not_retryable_is_no_outage,
    a_missed_deadline_is_never_a_success,
);

in_virtual_time!(seeds = 20; the_default_retry_stops_at_a_give_up_and_honors_a_requested_delay);
