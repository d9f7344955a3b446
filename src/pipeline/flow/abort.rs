//! Halts the calls of a run that [aborts at a failure](crate::pipeline::Run::abort_at_failure).
//!
//! A run can only drop its calls between two polls. Until the poll that failed returns, the other
//! calls are left pending, so that none of them begins a retry or its next step.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

/// Whether a run has been aborted. Only the run's task uses it.
#[derive(Default)]
pub(crate) struct Abort(AtomicBool);

impl Abort {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Polls `call` only until the run is aborted.
    pub(crate) const fn guard<F>(&self, call: F) -> Guarded<'_, F> {
        Guarded { call, abort: self }
    }
}

pin_project! {
    /// The future returned by [`Abort::guard`].
    pub(crate) struct Guarded<'a, F> {
        #[pin]
        call: F,
        abort: &'a Abort,
    }
}

impl<F: Future> Future for Guarded<'_, F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if this.abort.is_set() { Poll::Pending } else { this.call.poll(cx) }
    }
}
