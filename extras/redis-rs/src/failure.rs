//! Reports a failed reconnect through the errors of the calls that still use the old connection.

use std::any::{Any, type_name};
use std::error::Error;
use std::io;
use std::sync::Arc;

use mtaio::cache::NodeError;
use mtaio::with_causes;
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

/// Adds `failure` to the message of a call's I/O error. The cause stays a `RedisError` of the same
/// kind, since callers may downcast it.
pub(crate) fn explain(error: NodeError, failure: &str) -> NodeError {
    let NodeError::Unavailable { source, retry_after } = &error else { return error };
    let Some(kind) = source.downcast_ref().and_then(io_kind) else { return error };

    let explained = io::Error::new(kind, format!("{source} (failed to reconnect: {failure})"));
    let source = Box::new(RedisError::from(explained));
    NodeError::Unavailable { source, retry_after: *retry_after }
}

fn io_kind(error: &RedisError) -> Option<io::ErrorKind> {
    let cause = error.source()?.downcast_ref::<Arc<dyn Error + Send + Sync>>()?;
    cause.downcast_ref().map(io::Error::kind)
}
