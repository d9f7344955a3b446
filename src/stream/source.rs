//! Reads the items that a source has ready.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use mtaio_runtime::Coop;

/// Why [`read_ready`] stopped.
pub(super) enum Stop<T> {
    /// An item has completed this output.
    Output(T),
    SourceEnded,
    SourcePending,
}

/// Passes items to `push` until it returns an output, or the source has no item ready. Returns
/// `Pending` only to let other tasks run.
#[inline]
pub(super) fn read_ready<S: Stream, T>(
    mut source: Pin<&mut S>,
    coop: &mut Coop,
    cx: &mut Context<'_>,
    mut push: impl FnMut(S::Item) -> Option<T>,
) -> Poll<Stop<T>> {
    loop {
        // Counting each item in the thread-local budget would cost more than collecting it.
        let budget = ready!(coop.poll_budget(cx));
        for taken in 0..budget {
            let (stop, taken) = match source.as_mut().poll_next(cx) {
                Poll::Ready(Some(item)) => match push(item) {
                    Some(output) => (Stop::Output(output), taken + 1),
                    None => continue,
                },
                Poll::Ready(None) => (Stop::SourceEnded, taken),
                Poll::Pending => (Stop::SourcePending, taken),
            };
            coop.spend(taken);
            return Poll::Ready(stop);
        }
        coop.spend(budget);
    }
}
