//! `mtaio::Error` hides a component's error, but `find_cause` reaches it, and nesting stays cheap.

use std::convert::Infallible;
use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::batch::BatcherError;
use mtaio::cache::{CodecError, DistributedError, LayeredError, LoadError, NodeError};
use mtaio::error::{FlattenErr, find_cause, is_rejected, is_timed_out};
use mtaio::event::{HandlerError, PublishError};
use mtaio::executor::{GatherError, RunError};
use mtaio::limit::{AcquireError, TryAcquireError, WeightError};
use mtaio::observable::Conflict;
use mtaio::pipeline::{PipelineError, ServeError};
use mtaio::policy::{CircuitBreaker, GaveUp, PolicyError, Retry};
use mtaio::queue::{Closed, PutError, TaskDoneError, TryGetError};
use mtaio::scope::ScopeError;
use mtaio::time::Elapsed;
use mtaio::{Error, GiveUp, JoinError, ResourceScope, RetryAfter, Retryable};
use mtaio_sim::Sim;

use super::conversions::{elapsed, refused};
use super::{NotFound, ShopError, not_found};

const SECOND: Duration = Duration::from_secs(1);

/// Checks that an `E` is found in the converted error, however that is wrapped.
#[track_caller]
fn found_as<E: StdError + 'static>(error: impl Into<Error>) {
    let error = error.into();
    let loaded = Err::<(), _>(LoadError::Failed(Arc::new(error.clone()))).flatten_err();
    let wrapped: [anyhow::Error; 6] = [
        error.clone().into(),
        anyhow::Error::new(error.clone()).context("asking"),
        Arc::new(error.clone()).into(),
        Box::new(error.clone()).into(),
        GiveUp::new(error.clone()).into(),
        loaded.unwrap_err().into(),
    ];

    for wrapped in wrapped {
        let found = find_cause::<E>(wrapped.as_ref()).map(ToString::to_string);
        assert_eq!(found, Some(error.to_string()), "{wrapped:?}");
    }
}

#[track_caller]
fn found<E: StdError + Into<Error> + 'static>(error: E) {
    found_as::<E>(error);
}

fn too_large() -> DistributedError {
    DistributedError::TooLarge { key: "tea".into(), size: 9, limit: 5 }
}

#[test]
fn the_error_of_each_component_is_found() {
    found(refused());
    found(elapsed());
    found(Closed);
    found(TryGetError::Empty);
    found(TaskDoneError);
    found(AcquireError::Full { waiting: 3 });
    found(TryAcquireError::Limited { retry_after: None });
    found(JoinError::Cancelled);
    found(RunError::Closed);
    found(GatherError::Failed { index: 4, error: Error::from(Closed) });
    found(ScopeError::Failed { error: Error::from(Closed), close_errors: Vec::new() });
    found(BatcherError::<Error>::ShutDown);
    found(LoadError::<Error>::Elapsed(elapsed()));
    found(NodeError::full("no memory"));
    found(too_large());
    found(LayeredError::<Error>::from(too_large()));
    found(PipelineError::<Error>::ShutDown);
    found(ServeError::<Error>::Refused(refused()));
    found(HandlerError::Skipped);
    found(GaveUp::Budget);
    found(RetryAfter::new(SECOND, "busy"));
}

#[test]
fn errors_that_only_a_component_can_create_are_found() {
    Sim::run(0, async |rt| {
        let breaker = CircuitBreaker::builder(&rt).build().unwrap();
        breaker.force_open();
        found(breaker.try_begin().err().unwrap());

        let retry = Retry::constant(SECOND).any_error().build().unwrap();
        found(retry.run(&rt, |_| async { Err::<(), _>(Error::from(Closed)) }).await.unwrap_err());

        let outcome = ResourceScope::new(&rt).run(async |scope| {
            scope.defer("file", async || Err("disk full"));
        });
        let ScopeError::NotClosed(errors) = outcome.await.into_value().unwrap_err() else {
            panic!("expected `NotClosed`")
        };
        found(errors);
    });
}

#[test]
fn an_error_that_the_conversion_changes_is_found_as_documented() {
    found_as::<PutError<()>>(PutError::Full(7));
    found_as::<PublishError<()>>(PublishError::Full(7));
    found_as::<Conflict<()>>(Conflict(7));
    found_as::<LayeredError<Error>>(LayeredError::<Infallible>::from(too_large()));
    found_as::<Elapsed>(PolicyError::<Error>::Elapsed(elapsed()));
    found_as::<Elapsed>(BatcherError::<Error>::Elapsed(elapsed()));
    found_as::<AcquireError>(WeightError::new(9, 5));
    found_as::<NotFound>(CodecError::from(not_found()));
}

#[test]
fn flatten_err_leaves_a_wrapper_with_the_library_error_as_its_parameter() {
    fn own(result: Result<(), ShopError>) -> Error {
        let Err(ShopError::Mtaio(error)) = result else { panic!("{result:?}") };
        error
    }

    let unfinished = GatherError::Unfinished { index: 1, error: RunError::Closed };
    found_as::<GatherError<Error>>(own(Err(unfinished).flatten_err()));
    found_as::<BatcherError<Error>>(own(Err(BatcherError::ShutDown).flatten_err()));
    found_as::<PipelineError<Error>>(own(Err(PipelineError::ShutDown).flatten_err()));
    found_as::<ServeError<Error>>(own(Err(ServeError::Refused(refused())).flatten_err()));
}

#[test]
fn a_clone_has_the_same_verdict() {
    let error = Error::from(AcquireError::Limited { retry_after: Some(SECOND) });
    let clone = error.clone();
    drop(error);

    assert!(clone.is_retryable() && is_rejected(&clone));
    assert_eq!(clone.retry_after(), Some(SECOND));
}

#[test]
fn converting_a_timeout_or_a_rejection_allocates_once() {
    for failure in [PolicyError::Elapsed(elapsed()), AcquireError::Full { waiting: 3 }.into()] {
        let counts = allocation_counter::measure(|| {
            let error: Error = Err::<(), PolicyError<Error>>(failure).flatten_err().unwrap_err();
            assert!(is_timed_out(&error) || is_rejected(&error));
            drop(error.clone());
        });
        assert_eq!(counts.count_total, 1);
    }
}

#[test]
fn nested_loads_ask_their_root_cause_as_often_as_one_load() {
    #[derive(Debug)]
    struct Counting(Arc<AtomicU32>);

    impl fmt::Display for Counting {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("down")
        }
    }

    impl StdError for Counting {
        fn source(&self) -> Option<&(dyn StdError + 'static)> {
            self.0.fetch_add(1, Ordering::Relaxed);
            None
        }
    }

    fn loaded(error: impl StdError + Send + Sync + 'static) -> Error {
        Err::<(), _>(LoadError::Failed(Arc::new(error))).flatten_err().unwrap_err()
    }

    let calls_behind = |loads: u32| {
        let calls = Arc::new(AtomicU32::new(0));
        let first = loaded(Counting(Arc::clone(&calls)));
        let error = (1..loads).fold(first, |error, _| loaded(error));

        assert!(!error.is_retryable() && !is_timed_out(&error));
        assert!(find_cause::<Counting>(&error).is_some());
        calls.load(Ordering::Relaxed)
    };
    assert_eq!(calls_behind(8), calls_behind(1));
}
