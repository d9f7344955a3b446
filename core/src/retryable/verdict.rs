//! Lets an error report its retry verdict through any wrapper.
//!
//! A downcast can't find an error whose type this crate doesn't know, nor one inside `anyhow::Error`, `io::Error`,
//! `Arc` or a `#[error(transparent)]` variant. All of these forward [`Error::source`], though. So our errors record
//! their verdict in a thread-local whenever `source` is called, and [`verdicts`] reads it right after the call. This
//! stands in for the unstable `Error::provide`. Unlike a marker error, it leaves the source chain and its messages
//! unchanged.
//!
//! Every error that implements [`Retryable`] has to provide its verdict, unless its source has the same one. An error
//! without a source that is never retryable, such as `JoinError`, may also rely on the default for unknown errors.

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
    pub(crate) is_service_at_fault: Option<bool>,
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
            is_service_at_fault: error.is_service_at_fault(),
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

/// Like [`provide_verdict`], for a call that may have taken effect and must not be repeated. The verdict is never
/// retryable, but counts against the service like the bare error.
#[cfg_attr(not(feature = "http"), expect(unreachable_pub, reason = "only `http` exports it"))]
pub fn provide_unrepeatable<'a>(
    error: &impl Retryable,
    source: Option<&'a (dyn Error + 'static)>,
) -> Option<&'a (dyn Error + 'static)> {
    let bare = Verdict::of(error);
    let is_service_at_fault = bare.is_service_at_fault.or(Some(bare.is_retryable));
    Verdict { is_retryable: false, is_service_at_fault, ..bare }.provide();
    source
}

/// Like [`provide_verdict`], for a transparent wrapper of `inner`. It remains a `GiveUp` or a deferral if `inner` is.
pub(crate) fn forward_verdict<'a>(
    error: &impl Retryable,
    inner: &'a (dyn Error + 'static),
) -> Option<&'a (dyn Error + 'static)> {
    let (source, provided) = ask(inner);
    let mut verdict = Verdict::of(error);
    if let Some(Verdict { is_give_up, deferral, .. }) = provided {
        verdict = Verdict { is_give_up, deferral, ..verdict };
    }
    verdict.provide();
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
        verdicts(error).find_map(|verdict| verdict.deferral)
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

/// Iterates over the verdicts that `error` and its sources provide, outermost first.
pub(crate) fn verdicts(error: &(dyn Error + 'static)) -> impl Iterator<Item = Verdict> {
    let mut next = Some(error);
    let provided = from_fn(move || {
        let (source, verdict) = ask(next?);
        next = source;
        Some(verdict)
    });
    provided.flatten()
}

/// Returns the source of `error`, and its verdict if it provides one.
fn ask<'a>(
    error: &'a (dyn Error + 'static),
) -> (Option<&'a (dyn Error + 'static)>, Option<Verdict>) {
    PROVIDED.set(None);
    let source = error.source();
    (source, PROVIDED.take())
}
