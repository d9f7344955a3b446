//! The library's errors are `Retryable`, even if a user's error wraps them.

use std::assert_matches;
use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use mtaio::executor::{GatherError, RunError};
use mtaio::limit::{AcquireError, TryAcquireError, WeightError};
use mtaio::policy::{Attempt, BreakerError, CircuitBreaker, GaveUp, Open, Policy, Retry};
use mtaio::queue::{Closed, PutError, Queue, TaskDoneError, TryGetError};
use mtaio::scope::{AsyncClose, CloseErrors, ScopeError};
use mtaio::time::{Deadline, Elapsed, sleep, timeout};
use mtaio::{
    ConfigError, Error, JoinError, ResourceScope, Retryable, Runtime, RuntimeExt, TaskExecutor,
};
use mtaio_sim::Sim;
use mtaio_test::{ms, on_every_runtime};
use thiserror::Error as DeriveError;

on_every_runtime!(seeds = 10; an_enum_can_delegate_its_verdict, a_boxed_error_is_classified_by_its_sources);

async fn too_slow<R: Runtime>(rt: &R) -> Elapsed {
    timeout(rt, ms(1), std::future::pending::<()>()).await.expect_err("should time out")
}

fn open<R: Runtime>(rt: &R) -> Open {
    let breaker = CircuitBreaker::builder(rt).window(1).build().expect("valid settings");
    breaker.try_begin().expect("should be admitted").failure();
    breaker.try_begin().map(drop).expect_err("the breaker should be open")
}

#[derive(Debug, DeriveError)]
enum Lookup {
    #[error("too slow")]
    Slow(#[from] Elapsed),
    #[error("not there")]
    NotThere,
}

impl Retryable for Lookup {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Slow(elapsed) => elapsed.is_retryable(),
            Self::NotThere => false,
        }
    }
}

async fn an_enum_can_delegate_its_verdict<R: Runtime>(rt: R) {
    let retry =
        Retry::constant(ms(1)).max_attempts(3).only_retryable().build().expect("valid settings");
    let inner = rt.clone();
    let error = retry.run(&rt, async move |attempt: Attempt| match attempt.number() {
        1 => Err::<(), Lookup>(too_slow(&inner).await.into()),
        _ => Err(Lookup::NotThere),
    });
    let error = error.await.expect_err("the call should fail");
    assert_eq!((error.attempts, error.reason), (2, GaveUp::Stopped));
    assert_matches!(error.last, Lookup::NotThere);
}

/// An error that does not implement `Retryable`.
#[derive(Debug, DeriveError)]
#[error("while looking up {name}: {source}")]
struct While<E: StdError + 'static> {
    name: &'static str,
    source: E,
}

type Boxed = Box<dyn StdError + Send + Sync>;

async fn a_boxed_error_is_classified_by_its_sources<R: Runtime>(rt: R) {
    let retry =
        Retry::constant(ms(1)).max_attempts(9).only_retryable().build().expect("valid settings");
    let inner = rt.clone();
    let error = retry.run(&rt, async move |attempt: Attempt| -> Result<(), Boxed> {
        match attempt.number() {
            1 => Err(too_slow(&inner).await.into()),
            2 => {
                let source = While { name: "bob", source: too_slow(&inner).await };
                Err(While { name: "ada", source }.into())
            }
            // Neither this error nor a source of it is `Retryable`.
            _ => Err("no such name".into()),
        }
    });
    let error = error.await.expect_err("the call should fail");
    assert_eq!((error.attempts, error.reason), (3, GaveUp::Stopped));
    assert_eq!(error.last.to_string(), "no such name");
}

#[track_caller]
fn says<E>(error: E, is_retryable: bool)
where
    E: Retryable + StdError + Send + Sync + 'static,
{
    assert_eq!(error.is_retryable(), is_retryable, "{error}");
    let after = error.retry_after();
    assert!(is_retryable || after.is_none(), "{error}");
    let said = error.to_string();
    let shared = Arc::new(error);
    assert_eq!(shared.is_retryable(), is_retryable, "{said}");
    let owned = Arc::into_inner(shared).expect("no clone should remain");
    let boxed: Boxed = While { name: "ada", source: owned }.into();
    assert_eq!((boxed.is_retryable(), boxed.retry_after()), (is_retryable, after), "{said}");
    let plain: Box<dyn StdError> = boxed;
    assert_eq!((plain.is_retryable(), plain.retry_after()), (is_retryable, after), "{said}");
}

#[test]
fn each_error_has_the_same_verdict_bare_and_wrapped() {
    Sim::run(0, |rt| async move {
        let elapsed = too_slow(&rt).await;
        says(elapsed, true);
        let inherited = Deadline::after(&rt, ms(1))
            .run(&rt, async { sleep(&rt, ms(9)).await })
            .await
            .expect("a result at the deadline should count as in time")
            .unwrap_err();
        says(inherited, false);
        says(ConfigError::new("limit", "0", "1 or more"), false);
        says(PutError::Full(()), true);
        says(PutError::Closed(()), false);
        says(TryGetError::Empty, true);
        says(TryGetError::Closed, false);
        says(Closed, false);
        says(TaskDoneError, false);
        says(JoinError::Cancelled, false);
        says(JoinError::RuntimeGone, false);
        says(WeightError::new(3, 2), false);
        says(TryAcquireError::Limited { retry_after: Some(ms(5)) }, true);
        says(TryAcquireError::Weight(WeightError::new(3, 2)), false);
        says(AcquireError::Limited { retry_after: Some(ms(5)) }, true);
        says(AcquireError::Unavailable { retry_after: Some(ms(5)) }, true);
        says(AcquireError::Elapsed(elapsed), true);
        says(AcquireError::Full { waiting: 3 }, true);
        says(AcquireError::Weight(WeightError::new(3, 2)), false);

        let executor = TaskExecutor::new(&rt);
        let slow = executor.run(std::future::pending::<()>()).timeout(ms(1)).await;
        says(slow.unwrap_err(), true);
        let panics = executor.run(async { panic!("on purpose") }).await;
        says(panics.unwrap_err(), false);
        says(RunError::from(inherited), false);
        let of_an_item = |error: Elapsed| GatherError::Failed { index: 0, error };
        says(of_an_item(elapsed), true);
        says(of_an_item(inherited), false);
        says(ScopeError::Failed { error: elapsed, close_errors: Vec::new() }, true);

        let open = open(&rt);
        assert_eq!(Retryable::retry_after(&open), Some(Duration::from_secs(5)));
        says(open, true);
        says(BreakerError::<Elapsed>::Open(open), true);
        says(BreakerError::Failed(inherited), false);
        let forced = CircuitBreaker::builder(&rt).build().unwrap();
        forced.force_open();
        says(forced.try_begin().map(drop).expect_err("the breaker should be open"), false);

        let once = Retry::constant(ms(1)).max_attempts(1).any_error().build().unwrap();
        let given_up = |error: Elapsed| once.run(&rt, async move |_: Attempt| Err::<(), _>(error));
        says(given_up(elapsed).await.unwrap_err(), true);
        says(given_up(inherited).await.unwrap_err(), false);
    });
}

#[test]
fn errors_that_wrap_a_timeout_keep_their_own_verdict_when_boxed() {
    Sim::run(0, |rt| async move {
        let elapsed = too_slow(&rt).await;
        says(mtaio::time::GroupError::Elapsed(elapsed), true);
        says(mtaio::event::HandlerError::Failed(elapsed.into()), false);
        says(mtaio::event::PublishError::Full(()), true);
        says(mtaio::GiveUp::new(While { name: "ada", source: elapsed }), false);
    });
}

#[test]
fn the_umbrella_error_keeps_the_verdict_of_its_source() {
    Sim::run(0, |rt| async move {
        let elapsed = too_slow(&rt).await;
        says(Error::from(elapsed), true);
        says(Error::from(PutError::Full(1)), true);
        says(Error::from(PutError::Closed(1)), false);
        says(Error::from(TryGetError::Empty), true);
        says(Error::from(Closed), false);
        says(Error::from(TaskDoneError), false);
        says(Error::from(JoinError::Cancelled), false);
        says(Error::from(ConfigError::new("limit", "0", "1 or more")), false);
        says(Error::from(open(&rt)), true);
        says(Error::from(BreakerError::<Error>::Open(open(&rt))), true);
        says(Error::from(BreakerError::Failed(Error::from(Closed))), false);

        let queue = Queue::<u8>::bounded(1).unwrap();
        let once = Retry::constant(ms(1)).max_attempts(2).only_retryable().build().unwrap();
        let error = once.run(&rt, async |_: Attempt| queue.try_get().map_err(Error::from)).await;
        let error = error.unwrap_err();
        assert_eq!(error.attempts, 2);
        says(Error::from(error), true);
        says(Error::from(RunError::from(elapsed)), true);
        says(Error::from(ScopeError::<Error>::NotClosed(not_closed(&rt).await)), false);
    });
}

#[test]
fn a_failed_handler_or_close_is_an_outage() {
    Sim::run(0, |rt| async move {
        assert!(mtaio::event::HandlerError::Failed("down".into()).is_outage());
        let errors = not_closed(&rt).await;
        assert!(errors.is_outage());
        assert!(errors.as_slice()[0].is_outage());
    });
}

async fn not_closed<R: Runtime>(rt: &R) -> CloseErrors {
    struct Stuck;

    impl AsyncClose for Stuck {
        type Error = std::io::Error;

        async fn close(self) -> Result<(), Self::Error> {
            Err(std::io::Error::other("stuck"))
        }
    }

    let outcome = ResourceScope::new(rt)
        .run(async |scope| {
            scope.add("stuck", Stuck);
            Ok::<_, Elapsed>(())
        })
        .await;
    match outcome.into_result().expect_err("closing should fail") {
        ScopeError::NotClosed(errors) => errors,
        other => panic!("{other}"),
    }
}

#[test]
fn a_panicked_task_is_not_retryable() {
    Sim::run(0, |rt| async move {
        let error = rt.spawn(async { panic!("on purpose") }).await.unwrap_err();
        says(error, false);
    });
}

/// The error of a healthy service that rejects a call.
#[derive(Debug, DeriveError)]
#[error("too many requests")]
struct Busy;

impl Retryable for Busy {
    fn is_retryable(&self) -> bool {
        true
    }

    fn is_outage(&self) -> bool {
        false
    }
}

#[test]
fn a_wrapped_error_still_says_that_the_service_is_healthy() {
    Sim::run(0, |rt| async move {
        let retry = Retry::constant(ms(1)).max_attempts(2).any_error().build().unwrap();
        let error = retry.run(&rt, async |_: Attempt| Err::<(), _>(Busy)).await;
        assert!(!error.unwrap_err().is_outage());
        let policy = Policy::builder(&rt).retry(retry).build().unwrap();
        let error = policy.run(async |_| Err::<(), _>(Busy)).await;
        assert!(!error.unwrap_err().is_outage());
        assert!(!BreakerError::Failed(Busy).is_outage());
        assert!(BreakerError::<Busy>::Open(open(&rt)).is_outage());
    });
}
