use std::error::Error;
use std::fmt;
use std::time::Duration;

use mtaio_runtime::JoinError;

use crate::causes::{ImplementsError, write_inner};
use crate::retryable::{Retryable, retryable_as};
use crate::time::Elapsed;

/// The error from a [`Batcher::call`](super::Batcher::call).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatcherError<E> {
    /// The batch function returned an error for this input.
    Failed(E),
    /// The caller's deadline or the batch's [`timeout`](super::BatcherBuilder::timeout) has passed.
    /// The function may have been called.
    Elapsed(Elapsed),
    /// The batch function panicked, and all callers of the batch get this error. Or the function of
    /// [`max_weight`](super::BatcherBuilder::max_weight) panicked for this input.
    Panicked {
        /// The message of the panic.
        message: String,
    },
    /// The batch function did not return one result for each input, and all callers of the batch
    /// get this error. Or a keyed batch returned several values for one key, and only that key's
    /// callers get it.
    Mismatched {
        /// The number of inputs.
        inputs: usize,
        /// The number of results.
        results: usize,
    },
    /// The runtime has shut down.
    RuntimeGone,
    /// The call came after [`Batcher::shutdown`](super::Batcher::shutdown), so the function never
    /// got its input.
    ShutDown,
}

impl<E: fmt::Display> fmt::Display for BatcherError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => write_inner(f, error),
            Self::Elapsed(elapsed) => write!(f, "{elapsed}"),
            Self::Panicked { message } => write!(f, "the batch function panicked: {message}"),
            Self::Mismatched { inputs: 1, results } => {
                write!(f, "the batch function returned {results} results for one input")
            }
            Self::Mismatched { inputs, results } => {
                write!(f, "the batch function returned {results} results for {inputs} inputs")
            }
            Self::RuntimeGone => f.write_str("the runtime is gone"),
            Self::ShutDown => f.write_str("the batcher was shut down and accepts no more inputs"),
        }
    }
}

impl<E: ImplementsError> Error for BatcherError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Failed(error) => Some(error),
            Self::Elapsed(elapsed) => Some(elapsed),
            _ => None,
        }
    }
}

impl From<BatcherError<Self>> for crate::Error {
    fn from(error: BatcherError<Self>) -> Self {
        match error {
            BatcherError::Failed(error) => error,
            BatcherError::Elapsed(elapsed) => elapsed.into(),
            other => Self::new(other),
        }
    }
}

crate::error::flatten_err! {
    BatcherError {
        Self::Failed(error) => return error,
        Self::Elapsed(elapsed) => elapsed.into(),
        Self::Panicked { message } => BatcherError::Panicked { message }.into(),
        Self::Mismatched { inputs, results } => BatcherError::Mismatched { inputs, results }.into(),
        Self::RuntimeGone => BatcherError::RuntimeGone.into(),
        Self::ShutDown => BatcherError::ShutDown.into(),
    }
}

impl<E> From<Elapsed> for BatcherError<E> {
    fn from(elapsed: Elapsed) -> Self {
        Self::Elapsed(elapsed)
    }
}

impl<E> BatcherError<E> {
    /// Returns the error of this input, if the batch returned one.
    pub fn into_failed(self) -> Option<E> {
        match self {
            Self::Failed(error) => Some(error),
            _ => None,
        }
    }
}

retryable_as! {
    [E: Retryable] BatcherError<E>: |error| match error {
        Self::Failed(error) => error as &dyn Retryable,
        Self::Elapsed(elapsed) => elapsed,
        // Classify these like a task that never finished.
        _ => &JoinError::RuntimeGone,
    };
}
