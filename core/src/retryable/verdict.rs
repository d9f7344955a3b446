//! Lets an error report its retry verdict through any wrapper.
//!
//! A downcast can't find an error whose type this crate doesn't know, nor one inside `anyhow::Error`, `io::Error`,
//! `Arc` or a `#[error(transparent)]` variant. All of these forward [`Error::source`], though. So our errors record
//! their verdict in a thread-local whenever `source` is called, and [`chain`] reads it right after the call. This
//! stands in for the unstable `Error::provide`. Unlike a marker error, it leaves the source chain and its messages
//! unchanged.

use std::cell::Cell;
use std::error::Error;
use std::iter::from_fn;
use std::time::Duration;

use super::Retryable;

/// A snapshot of an error's [`Retryable`] methods.
#[derive(Clone, Copy)]
pub(crate) struct Verdict {
    pub(crate) is_retryable: bool,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) is_outage: bool,
    /// Whether the error is a [`GiveUp`](crate::GiveUp).
    pub(crate) is_give_up: bool,
    pub(crate) deferral: Option<Deferral>,
}

thread_local! {
    static PROVIDED: Cell<Option<Verdict>> = const { Cell::new(None) };
}

impl Verdict {
    pub(crate) fn of(error: &(impl Retryable + ?Sized)) -> Self {
        Self {
            is_retryable: error.is_retryable(),
            retry_after: error.retry_after(),
            is_outage: error.is_outage(),
            is_give_up: false,
            deferral: None,
        }
    }

    pub(crate) fn provide(self) {
        PROVIDED.set(Some(self));
    }
}

/// Records the verdict of `error` and returns `source`. The errors of mtaio's crates call it in [`Error::source`].
///
/// `source` is an argument so that it is evaluated first: the outermost error's verdict wins.
#[doc(hidden)]
pub fn provide_verdict<'a>(
    error: &impl Retryable,
    source: Option<&'a (dyn Error + 'static)>,
) -> Option<&'a (dyn Error + 'static)> {
    Verdict::of(error).provide();
    source
}

/// Why an error means that work has to wait, rather than that it failed. `mtaio-jobs` uses it to snooze jobs.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deferral {
    /// The work asked to run again after this delay.
    Snooze(Duration),
    /// A circuit breaker or a limiter rejected a call.
    Rejection,
    /// The job was cancelled.
    Cancellation,
}

impl Deferral {
    /// Returns the first deferral among `error` and its sources, however it is wrapped.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        chain(error).find_map(|(_, verdict)| verdict?.deferral)
    }

    /// Like [`provide_verdict`], for an error that may be a deferral.
    pub fn provide<'a>(
        deferral: Option<Self>,
        error: &impl Retryable,
        source: Option<&'a (dyn Error + 'static)>,
    ) -> Option<&'a (dyn Error + 'static)> {
        Verdict { deferral, ..Verdict::of(error) }.provide();
        source
    }
}

/// Iterates over `error` and its sources, each with the verdict that it provides.
pub(crate) fn chain<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = (&'a (dyn Error + 'static), Option<Verdict>)> {
    let mut next = Some(error);
    from_fn(move || {
        let error = next?;
        PROVIDED.set(None);
        next = error.source();
        Some((error, PROVIDED.take()))
    })
}
