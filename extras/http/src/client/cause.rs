//! Finds the root cause of the inner client's error, which may have any type.

use std::any::Any;
use std::error::Error;
use std::io;

use mtaio::__private::http::root_cause;

/// Returns the root cause of an error, or `None` if it doesn't know the error's type.
pub(super) type RootCause = fn(&dyn Any) -> Option<String>;

/// The [`RootCause`] for errors of type `E`, and for boxed errors.
pub(super) fn of<E: Error + 'static>(error: &dyn Any) -> Option<String> {
    match error.downcast_ref::<Box<dyn Error + Send + Sync>>() {
        Some(boxed) => Some(root_cause(&**boxed)),
        None => error.downcast_ref::<E>().map(|error| root_cause(error)),
    }
}

pub(super) const DEFAULT: RootCause = of::<io::Error>;
