use std::error::Error;
use std::fmt;

use crate::retryable::Retryable;
use crate::retryable::verdict::{Reason, provide_verdict};

/// An item could not be put into a queue. The error contains the item.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PutError<T> {
    /// The queue is full.
    Full(T),
    /// The queue is closed.
    Closed(T),
}

impl<T> fmt::Display for PutError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(_) => f.write_str("the queue is full"),
            Self::Closed(_) => f.write_str("the queue is closed"),
        }
    }
}

impl<T> Error for PutError<T> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = self.is_full().then_some(Reason::Rejection);
        Reason::provide(reason, provide_verdict(self, None))
    }
}

impl<T> From<PutError<T>> for crate::Error {
    fn from(error: PutError<T>) -> Self {
        Self::new(match error {
            PutError::Full(_) => PutError::Full(()),
            PutError::Closed(_) => PutError::Closed(()),
        })
    }
}

impl<T> PutError<T> {
    /// Returns the item.
    pub fn into_inner(self) -> T {
        match self {
            Self::Full(item) | Self::Closed(item) => item,
        }
    }

    /// Returns whether the queue is full.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full(_))
    }

    /// Returns whether the queue is closed.
    pub const fn is_closed(&self) -> bool {
        matches!(self, Self::Closed(_))
    }
}

impl<T> Retryable for PutError<T> {
    /// True if the queue is full.
    fn is_retryable(&self) -> bool {
        self.is_full()
    }
}

/// Omits the item, which need not be `Debug`.
impl<T> fmt::Debug for PutError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_full() { "Full(..)" } else { "Closed(..)" })
    }
}

/// The queue is closed and empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the queue is closed and empty")
    }
}

impl Error for Closed {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

crate::error::into_error!(Closed);

impl Retryable for Closed {
    /// Always `false`, since a closed queue stays closed.
    fn is_retryable(&self) -> bool {
        false
    }
}

/// No item can be taken without waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TryGetError {
    /// The queue is empty, or its items are reserved for waiting consumers.
    Empty,
    /// The queue is closed and empty.
    Closed,
}

impl fmt::Display for TryGetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the queue is empty"),
            Self::Closed => f.write_str("the queue is closed and empty"),
        }
    }
}

impl Error for TryGetError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

crate::error::into_error!(TryGetError);

impl TryGetError {
    /// Returns whether the queue is empty and open.
    pub const fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    /// Returns whether the queue is closed and empty.
    pub const fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }
}

impl Retryable for TryGetError {
    /// True if the queue is open.
    fn is_retryable(&self) -> bool {
        self.is_empty()
    }
}

impl From<Closed> for TryGetError {
    fn from(_: Closed) -> Self {
        Self::Closed
    }
}

/// `task_done` was called more often than items were taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskDoneError;

impl fmt::Display for TaskDoneError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("`task_done` was called for more items than have been taken")
    }
}

impl Error for TaskDoneError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, None)
    }
}

crate::error::into_error!(TaskDoneError);

impl Retryable for TaskDoneError {
    /// Always `false`, since this is a programming error.
    fn is_retryable(&self) -> bool {
        false
    }
}
