//! Reports a failed reconnect through the errors of the calls that still use the old connection.

use std::any::{Any, type_name};
use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use mtaio_core::cache::NodeError;
use mtaio_core::with_causes;
use redis::RedisError;

type BoxError = Box<dyn Error + Send + Sync>;

/// Describes the error that the user's function has returned as its `output`.
///
/// `E` has no bounds, so only the usual error types can be printed. It isn't even known to be
/// `'static`, but the output of a `'static` future is.
pub(crate) fn describe<Fut: Future + 'static, C: 'static, E>(output: &Fut::Output) -> String {
    fn error_of<C: 'static, E: 'static>(output: &dyn Any) -> Option<&E> {
        output.downcast_ref::<Result<C, E>>()?.as_ref().err()
    }

    if let Some(error) = error_of::<C, RedisError>(output) {
        with_causes(error)
    } else if let Some(error) = error_of::<C, io::Error>(output) {
        with_causes(error)
    } else if let Some(error) = error_of::<C, BoxError>(output) {
        with_causes(&**error)
    } else {
        format!("`connect` returned an error of type `{}`", type_name::<E>())
    }
}

/// Adds `failure` to the cause of an `Unavailable` error. The other variants have no room for it.
pub(crate) fn explain(error: NodeError, failure: Arc<str>) -> NodeError {
    let NodeError::Unavailable { source, retry_after } = error else { return error };
    NodeError::Unavailable { source: Box::new(NotReconnected { source, failure }), retry_after }
}

/// A call's own error, and why its connection hasn't been replaced.
#[derive(Debug)]
struct NotReconnected {
    source: BoxError,
    failure: Arc<str>,
}

impl fmt::Display for NotReconnected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `NodeError` prints only this level, so keep the call's own error in it.
        write!(f, "{} (failed to reconnect: {})", self.source, self.failure)
    }
}

impl Error for NotReconnected {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.source)
    }
}
