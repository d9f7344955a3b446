//! Classifies the error of a failed call.

use std::error::Error;
use std::time::Duration;

use mtaio_runtime::Panic;

use super::error::Cause;
use crate::contain::{contain, discard};
use crate::retryable::verdict::copy_error;
use crate::retryable::{MAX_RETRY_AFTER, Retryable};

type BoxError = Box<dyn Error + Send + Sync>;

/// The error of a call, unchanged, so that `on_discard` can downcast it.
pub(super) struct CallError {
    pub(super) error: BoxError,
    is_invalid: bool,
    is_panic: bool,
}

/// The parts that the writer keeps of a [`CallError`]. It holds no user code.
pub(super) struct Failure {
    pub(super) cause: Cause,
    /// Whether the error blames the items: `is_invalid` accepts it, and it has no `RetryAfter`.
    pub(super) is_refusal: bool,
    pub(super) is_panic: bool,
    pub(super) retry_after: Duration,
}

impl CallError {
    pub(super) fn judged<E: Into<BoxError>>(error: E, is_invalid: &dyn Fn(&E) -> bool) -> Self {
        let is_invalid = contain(|| is_invalid(&error)).map_err(discard).unwrap_or(false);
        Self { error: error.into(), is_invalid, is_panic: false }
    }

    pub(super) fn transient(error: impl Into<BoxError>) -> Self {
        Self { error: error.into(), is_invalid: false, is_panic: false }
    }

    pub(super) fn panicked(panic: Panic) -> Self {
        let error = format!("the batch writer's function panicked: {}", panic.message());
        discard(panic);
        Self { is_panic: true, ..Self::transient(error) }
    }

    /// Reads the error. Its methods are user code, so they may panic.
    pub(super) fn failure(&self) -> Failure {
        let error = &*self.error;
        let retry_after = contain(|| error.retry_after()).map_err(discard).unwrap_or_default();
        let copy = contain(|| copy_error(error)).map_err(discard);

        Failure {
            cause: copy.unwrap_or_else(|()| "an error that can't be displayed".into()).into(),
            is_refusal: self.is_invalid && retry_after.is_none(),
            is_panic: self.is_panic,
            retry_after: retry_after.unwrap_or_default().min(MAX_RETRY_AFTER),
        }
    }
}
