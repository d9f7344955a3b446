//! `mtaio::Error`: `?` converts every component's error, preserving its message and whether it is
//! retryable.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::convert::Infallible;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use mtaio::batch::{BatchWriter, BatcherError, DebouncerError};
use mtaio::cache::{CodecError, EnvelopeError, LayeredError, LoadError, NodeError, ReplayError};
use mtaio::error::find_cause;
use mtaio::event::{HandlerError, PublishError};
use mtaio::executor::{GatherError, RunError};
use mtaio::limit::{AcquireError, WeightError};
use mtaio::monitor::Unsupported;
use mtaio::observable::Conflict;
use mtaio::pipeline::{PipelineError, ServeError};
use mtaio::policy::{BreakerError, GaveUp, Policy, PolicyError, Retry};
use mtaio::queue::{Closed, PutError};
use mtaio::scope::ScopeError;
use mtaio::supervisor::TriggerError;
use mtaio::time::{CascadeError, Elapsed, GroupError, timeout};
use mtaio::{
    ConfigError, Error, JoinError, ResourceScope, RetryAfter, Retryable, Runtime, RuntimeExt,
};
use mtaio_sim::Sim;

/// Items only need to be `Send`, as in `queue.put(job).await?` with a boxed closure.
#[test]
fn errors_that_return_an_item_are_errors_for_any_item() {
    type Job = Box<dyn FnOnce() + Send>;
    let text = |error: Box<dyn std::error::Error>| error.to_string();
    let job = || -> Job { Box::new(|| ()) };
    assert_eq!(text(PutError::Full(job()).into()), "the queue is full");
    assert_eq!(text(PublishError::Closed(job()).into()), "the topics are closed");
}

/// A retryable error.
pub(super) fn elapsed() -> Elapsed {
    Sim::run(0, |rt| async move {
        let never = std::future::pending::<()>();
        timeout(&rt, Duration::from_secs(1), never).await.unwrap_err()
    })
}

/// An error that is not retryable.
pub(super) fn refused() -> ConfigError {
    Sim::run(0, |rt| async move { mtaio::TaskExecutor::new(&rt).limit(0).unwrap_err() })
}

/// Checks an error that keeps its message.
#[track_caller]
fn kept<E: Into<Error> + std::fmt::Display>(error: E, is_retryable: bool) {
    let text = error.to_string();
    check(error, &text, is_retryable);
}

/// Checks an error that consists only of an inner one, [`elapsed`].
#[track_caller]
fn unwrapped(error: impl Into<Error>) {
    check(error, &elapsed().to_string(), true);
}

#[track_caller]
fn check(error: impl Into<Error>, text: &str, is_retryable: bool) {
    let error = error.into();
    assert_eq!(error.to_string(), text);
    assert_eq!(error.is_retryable(), is_retryable, "{error:?}");
}

#[test]
fn errors_without_an_inner_one() {
    kept(refused(), false);
    kept(elapsed(), true);
    kept(Closed, false);
    kept(AcquireError::Full { waiting: 3 }, true);
    kept(JoinError::Cancelled, false);
    kept(PutError::Full(7), true);
    kept(DebouncerError::Full(7), true);
    kept(DebouncerError::ShutDown(7), false);
    kept(DebouncerError::RuntimeGone(7), false);
    kept(PublishError::Closed("news"), false);
    unwrapped(GroupError::Elapsed(elapsed()));
    check(GroupError::Join(JoinError::RuntimeGone), &JoinError::RuntimeGone.to_string(), false);
}

#[test]
fn a_writers_errors_are_retryable_until_items_are_lost() {
    Sim::run(0, async |rt| {
        let write = async |_: Vec<u32>| Err::<(), _>("down");
        let writer = BatchWriter::builder(&rt, 1).build(write, |_| false).unwrap();
        writer.try_put(1).unwrap();
        kept(writer.flush(Duration::from_secs(1)).await.unwrap_err(), true);
        kept(writer.write(2, Duration::from_secs(1)).await.unwrap_err(), true);
        kept(writer.shutdown(Duration::from_secs(1)).await.unwrap_err(), false);
        kept(writer.write(3, Duration::from_secs(1)).await.unwrap_err(), false);
    });
}

#[test]
fn errors_of_shared_caches() {
    kept(NodeError::full("no memory"), true);
    kept(NodeError::refused("no"), false);
    kept(ReplayError::RuntimeGone, false);
    kept(NodeError::from(elapsed()), true);
    kept(LayeredError::<Infallible>::from(elapsed()), true);
    kept(LayeredError::Failed(Arc::new(Error::from(elapsed()))), true);
    let boxed: Box<dyn std::error::Error> = Box::new(NodeError::full("no memory"));
    assert!(boxed.is_retryable());
}

#[test]
fn errors_with_an_inner_one() {
    let inner = || Error::from(elapsed());
    unwrapped(CascadeError::Failed(inner()));
    unwrapped(BreakerError::Failed(inner()));
    unwrapped(PolicyError::Failed(inner()));
    unwrapped(BatcherError::Failed(inner()));
    unwrapped(ScopeError::Failed { error: inner(), close_errors: Vec::new() });
    kept(BatcherError::<Error>::RuntimeGone, false);
    kept(BatcherError::<Error>::ShutDown, false);
    kept(GatherError::Failed { index: 4, error: inner() }, true);
    let unfinished = || RunError::from(JoinError::Cancelled);
    kept(GatherError::<Error>::Unfinished { index: 1, error: unfinished() }, false);
    kept(GatherError::<Infallible>::Unfinished { index: 1, error: unfinished() }, false);
    kept(PipelineError::Failed { stage: "parse".into(), error: inner(), dropped: 0 }, true);
    kept(PipelineError::<Error>::RuntimeGone, false);
    kept(PipelineError::<Error>::ShutDown, false);
    kept(LoadError::Failed(Arc::new(inner())), true);
}

#[test]
fn errors_that_are_rarely_matched() {
    kept(WeightError::new(9, 5), false);
    kept(Conflict("draft"), true);
    kept(RetryAfter::new(Duration::from_secs(1), "busy"), true);
    kept(GaveUp::Budget, false);
    kept(EnvelopeError::Damaged, false);
    kept(CodecError::from("not UTF-8"), false);
    kept(Unsupported::new("memory", "no /proc"), false);
    kept(HandlerError::Failed(elapsed().into()), false);
    kept(ServeError::<Error>::Source(elapsed().into()), true);
    kept(TriggerError::ShutDown, false);
    kept(TriggerError::Failed(Arc::new(elapsed())), true);
    unwrapped(TriggerError::Elapsed(elapsed()));

    assert_eq!(find_cause(&Error::from(GaveUp::Budget)), Some(&GaveUp::Budget));
}

/// The messages of an error and its sources, as anyhow lists them.
fn chain(error: &(dyn std::error::Error + 'static)) -> Vec<String> {
    successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect()
}

#[test]
fn a_gather_error_shows_its_cause_once() {
    let error = GatherError::Failed { index: 4, error: elapsed() };
    assert_eq!(chain(&error), ["item 4 failed", "not done within 1s"]);
    assert_eq!(format!("{error:#}"), "item 4 failed: not done within 1s");
    let load = LoadError::Failed(Arc::new(error));
    assert_eq!(
        chain(&load),
        ["the value could not be loaded", "item 4 failed", "not done within 1s"]
    );
}

#[test]
fn boxed_errors_convert_with_into_std() {
    type BoxError = Box<dyn std::error::Error + Send + Sync>;
    async fn call(rt: &Sim) -> Result<(), BoxError> {
        let retry = Retry::exponential(Duration::from_secs(1)).any_error().build()?;
        let policy = Policy::builder(rt).retry(retry).build()?;
        let busy = || BoxError::from(RetryAfter::new(Duration::from_secs(1), "busy"));
        let result = policy.run(async move |_| Err::<(), _>(busy())).await;
        Ok(result.map_err(PolicyError::into_std)?)
    }
    let error = Sim::run(0, |rt| async move { call(&rt).await.unwrap_err() });
    let retries = "failed after 3 attempts in 3s (attempt limit reached)";
    assert_eq!(chain(&*error), [retries, "the call failed", "busy"]);
    assert_eq!(error.retry_after(), Some(Duration::from_secs(1)));

    let error =
        PipelineError::Failed { stage: "parse".into(), error: BoxError::from("no id"), dropped: 0 };
    assert_eq!(chain(&error.into_std()), ["stage `parse` failed", "no id"]);
}

#[test]
fn errors_convert_with_the_question_mark() {
    async fn day<R: Runtime>(rt: &R) -> Result<u32, Error> {
        let outcome = ResourceScope::new(rt)
            .run(async |_| {
                let late = rt.spawn(std::future::pending::<u32>());
                Ok::<_, Error>(timeout(rt, Duration::from_secs(1), late).await??)
            })
            .await;
        Ok(outcome.into_result()?)
    }
    let error = Sim::run(0, |rt| async move { day(&rt).await.unwrap_err() });
    assert!(find_cause::<ScopeError<Error>>(&error).is_some(), "{error:?}");
    assert!(error.is_retryable());
}
