//! Tells breakers and endpoints who is to blame for an error, whichever function classifies it.
//!
//! Users judge errors with closures and with their own [`Retryable`] implementations. These read the verdict of our
//! errors, but can't pass on [`Retryable::is_service_at_fault`]. So reading a verdict notes that in a thread-local.

use std::cell::Cell;

#[cfg(doc)]
use super::Retryable;

thread_local! {
    static NOTED: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Notes an error's [`Retryable::is_service_at_fault`]. `None` keeps the note of an error that it wraps.
pub(crate) fn note(is_service_at_fault: Option<bool>) {
    NOTED.set(is_service_at_fault.or(NOTED.get()));
}

/// Runs `judge`, and also returns whether the service is at fault, if the error that it has read says so.
#[cfg(feature = "policy")]
pub(crate) fn observe<T>(judge: impl FnOnce() -> T) -> (T, Option<bool>) {
    NOTED.set(None);
    let judgement = judge();
    (judgement, NOTED.take())
}
