//! Catches panics in user code and returns them as errors.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::Panic;
use pin_project_lite::pin_project;

/// Calls `f`, and returns any panic as an error.
pub(crate) fn contain<T>(f: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(f)).map_err(Panic::new)
}

/// Drops `value`, ignoring any panic in its destructor. The panic payload is leaked, because its destructor could panic
/// too.
pub(crate) fn discard<T>(value: T) {
    if let Err(panic) = contain(|| drop(value)) {
        std::mem::forget(panic);
    }
}

/// Polls a future, and drops it in place once it is ready. If the future or its destructor panics, the first panic is
/// returned.
#[inline]
pub(crate) fn poll_to_end<F: Future>(
    mut future: Pin<&mut Option<F>>,
    cx: &mut Context<'_>,
) -> Poll<Result<F::Output, Panic>> {
    // Stored outside the closure, so that the output isn't dropped by unwinding if the future's destructor panics.
    let mut output = None;
    let polled = contain(|| {
        let Some(present) = future.as_mut().as_pin_mut() else {
            panic!("polled after completion");
        };
        if let Poll::Ready(value) = present.poll(cx) {
            output = Some(value);
            future.set(None);
        }
    });
    match polled {
        Ok(()) => output.map_or(Poll::Pending, |value| Poll::Ready(Ok(value))),
        Err(panic) => {
            // `output` is `Some` if the panic came from the destructor.
            discard(output);
            discard(contain(|| future.set(None)));
            Poll::Ready(Err(panic))
        }
    }
}

pin_project! {
    /// A future that catches a panic and returns it as an error.
    pub(crate) struct Contained<F> {
        #[pin]
        future: Option<F>,
    }
}

impl<F> Contained<F> {
    pub(crate) const fn new(future: F) -> Self {
        Self { future: Some(future) }
    }
}

impl<F: Future> Future for Contained<F> {
    type Output = Result<F::Output, Panic>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        poll_to_end(self.project().future, cx)
    }
}
