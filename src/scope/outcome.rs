use mtaio_runtime::Panic;

use super::error::{CloseError, CloseErrors, ScopeError};

/// The result of [`ResourceScope::run`](super::ResourceScope::run): the body's result, plus any errors from closing.
///
/// [`into_result`](Self::into_result) and [`into_value`](Self::into_value) combine them into one `Result`.
#[derive(Debug)]
#[must_use = "it contains the body's panic and any errors from closing"]
#[non_exhaustive]
pub struct Outcome<T> {
    /// The return value of the body, or its panic.
    pub body: Result<T, Panic>,
    /// The resources that did not close, in closing order, after any tasks that ended early.
    pub close_errors: Vec<CloseError>,
}

impl<T> Outcome<T> {
    /// Returns the body's value, if every resource closed.
    ///
    /// # Errors
    ///
    /// [`ScopeError::Panicked`] if the body panicked, or [`ScopeError::NotClosed`] if a resource did not close. In the
    /// second case, the body's value is dropped; use [`body`](Self::body) to keep it.
    pub fn into_value(self) -> Result<T, ScopeError> {
        let Self { body, close_errors } = self;
        match body {
            Err(panic) => Err(ScopeError::Panicked { panic, close_errors }),
            Ok(value) => Ok(CloseErrors::check(close_errors).map(|()| value)?),
        }
    }

    /// Returns the body's value and any errors from closing.
    ///
    /// # Panics
    ///
    /// Resumes the body's panic, if it panicked. Any errors from closing are dropped.
    pub fn resume(self) -> (T, Vec<CloseError>) {
        match self.body {
            Ok(value) => (value, self.close_errors),
            Err(panic) => panic.resume(),
        }
    }
}

impl<T, E> Outcome<Result<T, E>> {
    /// Returns the value of a body that returned `Ok`, if every resource closed.
    ///
    /// If the body fails and a resource also fails to close, `flatten_err` on the result returns
    /// only the body's error. The others are logged, and are in `close_errors`.
    ///
    /// # Errors
    ///
    /// [`ScopeError`] if the body failed or panicked, or if a resource did not close. The body's value is dropped even
    /// if only closing failed; use [`body`](Self::body) to keep it.
    pub fn into_result(self) -> Result<T, ScopeError<E>> {
        let Self { body, close_errors } = self;
        match body {
            Err(panic) => Err(ScopeError::Panicked { panic, close_errors }),
            Ok(Err(error)) => Err(ScopeError::Failed { error, close_errors }),
            Ok(Ok(value)) => Ok(CloseErrors::check(close_errors).map(|()| value)?),
        }
    }
}
