use std::error::Error;
use std::fmt;
use std::sync::Arc;

use mtaio_runtime::Panic;

use super::listener::ListenerId;
use crate::causes::with_causes;
use crate::retryable::Retryable;
use crate::retryable::verdict::{Reason, provide_verdict};

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// A handler that failed, panicked or was skipped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub struct Failure {
    /// The handler's listener.
    pub listener: ListenerId,
    /// The handler's error or panic.
    #[source]
    pub error: HandlerError,
    /// Whether the failure happened in a pipe's target emitter, which counts it and calls its own hook.
    pub(super) is_piped: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        let Self { listener, error, .. } = self;
        write!(f, "handler {listener} {error}")
    }
}

crate::error::into_error!(by_source: Failure);

/// How a handler failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum HandlerError {
    /// The handler returned an error.
    Failed(BoxError),
    /// The handler panicked.
    Panicked(Panic),
    /// The emit was cancelled before it called the handler. Only the
    /// [`on_error`](super::EmitterBuilder::on_error) hook gets this.
    Skipped,
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Failed(error) => write!(f, "failed: {error}"),
            Self::Panicked(panic) => write!(f, "panicked: {panic}"),
            Self::Skipped => f.write_str("was skipped because the emit was cancelled"),
        }
    }
}

impl Error for HandlerError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source: Option<&(dyn Error + 'static)> = match self {
            Self::Failed(error) => Some(&**error),
            _ => None,
        };
        provide_verdict(self, source)
    }
}

crate::error::into_error!(HandlerError);

impl HandlerError {
    /// Returns the error that the handler returned, if it is an `E`.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        match self {
            Self::Failed(error) => error.downcast_ref(),
            Self::Panicked(_) | Self::Skipped => None,
        }
    }
}

impl Retryable for HandlerError {
    /// Always `false`, since only the handler's own error can say whether a retry would help.
    fn is_retryable(&self) -> bool {
        false
    }

    /// Always `true`: a handler that failed doesn't show that its service is healthy.
    fn is_outage(&self) -> bool {
        true
    }
}

/// The shutdown of a [`BufferedSubscription`](super::BufferedSubscription) found events that were
/// not handled.
///
/// Its [source](Error::source) has the message of the handler's first failure, if any.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DrainError {
    /// The number of events whose handler failed or panicked, even long before the shutdown.
    pub failed: u64,
    /// The number of events that were still buffered or being handled when the shutdown timed out,
    /// or when the runtime shut down.
    pub unfinished: usize,
    pub(super) cause: Option<Arc<dyn Error + Send + Sync>>,
}

impl fmt::Display for DrainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        let Self { failed, unfinished, .. } = self;
        write!(f, "not all events were handled: {failed} failed, {unfinished} unfinished")
    }
}

impl Error for DrainError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.cause.as_deref().map(|cause| cause as _)
    }
}

crate::error::into_error!(by_source: DrainError);

/// A handler was not called because emits were nested too deeply, for example by handlers that trigger each other in a
/// loop.
///
/// A handler that awaits an `emit` runs that emit inside its own call, on the same stack. Once nested emits have used
/// 1 MiB of stack, which is half of a typical runtime thread's, the next one fails. In a debug build with a policy in
/// each handler, that takes about 40 levels. To emit an event later instead, spawn a task for it.
///
/// The limit is 512 KiB on Windows' main thread, and 256 KiB in WebAssembly. On Linux, a spawned
/// thread with a smaller stack than usual, down to 256 KiB, gets this error when 64 KiB are left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not called: {depth} emits are nested, because handlers emit each other's events")]
#[non_exhaustive]
pub struct RecursionError {
    /// The number of nested emits.
    pub depth: usize,
}

crate::error::into_error!(by_source: RecursionError);

/// The error from a failed publish, holding the value that was not published.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PublishError<T> {
    /// The topics were closed.
    Closed(T),
    /// A subscriber with [`Overflow::Block`](crate::queue::Overflow::Block) has no room. Unlike
    /// `try_publish`, `publish` waits for room.
    Full(T),
    /// The [limit](super::Topics::retaining) of retained values is reached.
    Retained(T),
    /// The topic is too long to be retained: it has more than 1,024 bytes.
    TopicTooLong(T),
}

impl<T> fmt::Display for PublishError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed(_) => f.write_str("the topics are closed"),
            Self::Full(_) => f.write_str("a subscriber's buffer is full"),
            Self::Retained(_) => {
                f.write_str("too many retained values: raise the limit of `Topics::retaining`")
            }
            Self::TopicTooLong(_) => {
                f.write_str("the topic is too long to be retained, expected at most 1,024 bytes")
            }
        }
    }
}

impl<T> Error for PublishError<T> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let reason = matches!(self, Self::Full(_)).then_some(Reason::Rejection);
        Reason::provide(reason, provide_verdict(self, None))
    }
}

impl<T> From<PublishError<T>> for crate::Error {
    fn from(error: PublishError<T>) -> Self {
        Self::new(match error {
            PublishError::Closed(_) => PublishError::Closed(()),
            PublishError::Full(_) => PublishError::Full(()),
            PublishError::Retained(_) => PublishError::Retained(()),
            PublishError::TopicTooLong(_) => PublishError::TopicTooLong(()),
        })
    }
}

impl<T> PublishError<T> {
    /// Returns the value that was not published.
    pub fn into_inner(self) -> T {
        match self {
            Self::Closed(value)
            | Self::Full(value)
            | Self::Retained(value)
            | Self::TopicTooLong(value) => value,
        }
    }
}

impl<T> Retryable for PublishError<T> {
    /// True for [`Full`](Self::Full).
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Full(_))
    }
}

/// Omits the value, so that `T` doesn't have to implement `Debug`.
impl<T> fmt::Debug for PublishError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed(_) => "Closed(..)",
            Self::Full(_) => "Full(..)",
            Self::Retained(_) => "Retained(..)",
            Self::TopicTooLong(_) => "TopicTooLong(..)",
        })
    }
}
