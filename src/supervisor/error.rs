use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::JoinError;

use crate::causes::with_causes;
use crate::retryable::{Retryable, retryable_as};
use crate::time::Elapsed;

/// The error from [`Trigger::run_now`](super::Trigger::run_now).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum TriggerError {
    /// The run returned this error, which all of its callers share.
    Failed(Arc<dyn Error + Send + Sync>),
    /// The run panicked.
    Panicked {
        /// The panic message.
        message: String,
    },
    /// The run will never begin, because the service is stopping, or the supervisor or its runtime
    /// is gone.
    ShutDown,
    /// The run began but was cancelled, because the shutdown timed out, or the supervisor or its
    /// runtime is gone.
    CutOff,
    /// The caller's deadline has passed. The run still takes place.
    Elapsed(Elapsed),
}

impl fmt::Display for TriggerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Failed(_) => f.write_str("the requested run failed"),
            Self::Panicked { message } => write!(f, "the requested run panicked: {message}"),
            Self::ShutDown => f.write_str("the task was shut down before the requested run began"),
            Self::CutOff => f.write_str("the requested run was cancelled before it finished"),
            Self::Elapsed(elapsed) => fmt::Display::fmt(elapsed, f),
        }
    }
}

impl Error for TriggerError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Failed(error) => Some(&**error),
            Self::Elapsed(elapsed) => elapsed.source(),
            Self::Panicked { .. } | Self::ShutDown | Self::CutOff => None,
        }
    }
}

impl From<TriggerError> for crate::Error {
    fn from(error: TriggerError) -> Self {
        match error {
            TriggerError::Elapsed(elapsed) => elapsed.into(),
            other => Self::by_source(Arc::new(other)),
        }
    }
}

retryable_as! {
    /// A run that failed is as retryable as its boxed error. Panics and shutdowns are not retryable.
    [] TriggerError: |error| match error {
        Self::Failed(error) => error as &dyn Retryable,
        Self::Elapsed(elapsed) => elapsed,
        Self::Panicked { .. } | Self::ShutDown | Self::CutOff => &JoinError::RuntimeGone,
    };
}
