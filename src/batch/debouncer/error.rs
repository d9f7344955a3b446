use std::error::Error;
use std::fmt;

use crate::retryable::Retryable;
use crate::retryable::verdict::{Reason, provide_verdict};

/// [`Debouncer::put`](super::Debouncer::put) rejected a value. The error contains the value.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DebouncerError<V> {
    /// The key is new, and [`max_keys`](super::DebouncerBuilder::max_keys) others have unsaved
    /// values.
    Full(V),
    /// The debouncer was [shut down](super::Debouncer::shutdown).
    ShutDown(V),
    /// The runtime has shut down, or [this thread can't reach it](super::Debouncer::put).
    RuntimeGone(V),
}

impl<V> DebouncerError<V> {
    /// Returns the value.
    pub fn into_inner(self) -> V {
        match self {
            Self::Full(value) | Self::ShutDown(value) | Self::RuntimeGone(value) => value,
        }
    }

    /// Returns the same error with another value.
    pub(crate) fn with_value<T>(&self, value: T) -> DebouncerError<T> {
        match self {
            Self::Full(_) => DebouncerError::Full(value),
            Self::ShutDown(_) => DebouncerError::ShutDown(value),
            Self::RuntimeGone(_) => DebouncerError::RuntimeGone(value),
        }
    }
}

impl<V> fmt::Display for DebouncerError<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "the debouncer is full: `max_keys` keys have unsaved values",
            Self::ShutDown(_) => "the debouncer was shut down and accepts no more values",
            Self::RuntimeGone(_) => "the runtime is gone",
        })
    }
}

/// Omits the value, which need not be `Debug`.
impl<V> fmt::Debug for DebouncerError<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full(..)",
            Self::ShutDown(_) => "ShutDown(..)",
            Self::RuntimeGone(_) => "RuntimeGone(..)",
        })
    }
}

impl<V> Error for DebouncerError<V> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = matches!(self, Self::Full(_)).then_some(Reason::Rejection);
        Reason::provide(reason, provide_verdict(self, None))
    }
}

impl<V> From<DebouncerError<V>> for crate::Error {
    fn from(error: DebouncerError<V>) -> Self {
        Self::new(error.with_value(()))
    }
}

impl<V> Retryable for DebouncerError<V> {
    /// True if the debouncer is full.
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Full(_))
    }
}
