use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;

use super::error::CloseFailure;
pub use crate::cancellation::DEFAULT_CLOSE_LIMIT;

/// Closes a resource through a reference.
pub(crate) type SharedClose<'a> = BoxFuture<'a, Result<(), Box<dyn Error + Send + Sync>>>;

/// A resource that is closed by an async operation, such as a connection or a buffered file.
///
/// For a type from another crate, or for custom closing logic, use
/// [`ResourceScope::add_with`](super::ResourceScope::add_with).
///
/// Closing an [`Arc`] closes the inner value if this is the last reference, and fails with [`StillShared`] otherwise. A
/// scope should therefore outlive the tasks that share its resources. mtaio's own writers, debouncers,
/// batchers, executors, shared caches, monitors, buffered subscriptions and open pipelines are closed
/// even if other references remain.
///
/// # Cancel safety
///
/// A [`ResourceScope`](super::ResourceScope) drops the future returned by `close` if it exceeds the time limit, or if
/// the runtime shuts down.
///
/// # Examples
///
/// ```
/// use std::io;
/// use mtaio::scope::AsyncClose;
///
/// struct Connection { /* .. */ }
///
/// impl AsyncClose for Connection {
///     type Error = io::Error;
///
///     async fn close(self) -> io::Result<()> {
///         // Send the last message, and wait for the reply.
///         Ok(())
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "a scope doesn't know how to close `{Self}`",
    label = "not `AsyncClose`",
    note = "implement `AsyncClose` for it, or say how to close it: \
            `scope.add_with(name, resource, async |resource| ..)`"
)]
pub trait AsyncClose: Sized {
    /// The error from a close that fails, or [`Infallible`](std::convert::Infallible).
    type Error: Into<Box<dyn Error + Send + Sync>>;

    /// Closes the resource.
    fn close(self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Closes the resource within `limit`. A scope with a time limit calls this method.
    ///
    /// By default, it calls [`close`](Self::close), and the scope drops that future when the time
    /// is up. Override it if the resource can stop early and report what it has lost. `limit` is
    /// nine tenths of the time that the scope allows, which leaves room for that report.
    fn close_in(self, limit: Duration) -> impl Future<Output = Result<(), Self::Error>> + Send {
        let _ = limit;
        self.close()
    }

    /// Closes a resource in an `Arc` that has other references. Returns `None` if it can't.
    #[doc(hidden)]
    fn __close_shared(_this: &Self, _limit: Duration) -> Option<SharedClose<'_>> {
        None
    }
}

impl<T: AsyncClose + Send + Sync> AsyncClose for Arc<T> {
    type Error = Box<dyn Error + Send + Sync>;

    async fn close(self) -> Result<(), Self::Error> {
        match Self::try_unwrap(self) {
            Ok(last) => last.close().await.map_err(Into::into),
            Err(shared) => close_shared(&shared, DEFAULT_CLOSE_LIMIT)?.await,
        }
    }

    async fn close_in(self, limit: Duration) -> Result<(), Self::Error> {
        match Self::try_unwrap(self) {
            Ok(last) => last.close_in(limit).await.map_err(Into::into),
            Err(shared) => close_shared(&shared, limit)?.await,
        }
    }
}

/// Closes a component whose clones share their state, through a new clone.
pub(crate) fn close_handle<T: AsyncClose + Clone>(handle: &T, limit: Duration) -> SharedClose<'_> {
    Box::pin(handle.clone().close_in(limit).map_err(Into::into))
}

fn close_shared<T: AsyncClose>(
    shared: &Arc<T>,
    limit: Duration,
) -> Result<SharedClose<'_>, StillShared> {
    let closing = T::__close_shared(shared, limit);
    closing.ok_or_else(|| StillShared { others: Arc::strong_count(shared) - 1 })
}

/// A resource was not closed, because other references to it exist. It will be dropped with the last reference.
///
/// Drop the clones before the scope ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("other references exist: {others}")]
pub struct StillShared {
    others: usize,
}

crate::error::into_error!(by_source: StillShared);

impl StillShared {
    /// Returns the number of other references.
    pub const fn others(&self) -> usize {
        self.others
    }
}

/// The output of a scope's task, or of a closure that closes a resource.
///
/// It is `()`, a `Result<(), E>` where `E` is an error or a string, or the report of job workers or
/// of a pipeline.
#[diagnostic::on_unimplemented(
    message = "a resource can't be closed by what returns `{Self}`",
    label = "neither `()` nor a `Result<(), E>`",
    note = "`E` has to be an error that is `Send + Sync`, or a text"
)]
pub trait CloseOutput: sealed::Sealed {}

impl CloseOutput for () {}

impl<E: Into<Box<dyn Error + Send + Sync>>> CloseOutput for Result<(), E> {}

pub(crate) mod sealed {
    use super::{CloseFailure, Error};

    /// Seals [`CloseOutput`](super::CloseOutput).
    pub trait Sealed {
        /// Returns an error if anything failed or was lost.
        fn into_closed(self) -> Result<(), CloseFailure>;
    }

    impl Sealed for () {
        fn into_closed(self) -> Result<(), CloseFailure> {
            Ok(())
        }
    }

    impl<E: Into<Box<dyn Error + Send + Sync>>> Sealed for Result<(), E> {
        fn into_closed(self) -> Result<(), CloseFailure> {
            self.map_err(|error| CloseFailure::Failed(error.into()))
        }
    }
}
