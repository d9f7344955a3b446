//! Tells concurrency limiters and breakers when the future that is being polled will be dropped.
//!
//! A cache's loader has no deadline, but it is dropped at its caller's. The hint never causes an
//! error, which the cache would pass to the other callers of the key. Spawned tasks don't inherit it,
//! since they needn't end with the loader.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::{Ambient, Instant};
use pin_project_lite::pin_project;

thread_local! {
    static DROPPED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Sets the hint until it is dropped. Hold it for one poll, never across an await.
#[must_use]
pub(crate) struct DropHint {
    outer: Option<Instant>,
}

impl DropHint {
    /// Returns when the future that is being polled will be dropped, if a load contains it.
    #[inline]
    pub(crate) fn current() -> Option<Instant> {
        DROPPED_AT.get()
    }

    /// For a future that will be dropped at the current deadline, or with the load that contains it.
    #[inline]
    pub(crate) fn at_deadline() -> Option<Self> {
        let deadline = Ambient::current().deadline()?;
        let outer = Self::current();
        DROPPED_AT.set(Some(outer.map_or(deadline, |outer| outer.min(deadline))));
        Some(Self { outer })
    }
}

impl Drop for DropHint {
    fn drop(&mut self) {
        DROPPED_AT.set(self.outer);
    }
}

pin_project! {
    /// Polls a future under a [`DropHint`].
    pub(crate) struct WithDropHint<F> {
        #[pin]
        future: F,
    }
}

impl<F> WithDropHint<F> {
    pub(crate) const fn new(future: F) -> Self {
        Self { future }
    }
}

impl<F: Future> Future for WithDropHint<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let _hint = DropHint::at_deadline();
        self.project().future.poll(cx)
    }
}
