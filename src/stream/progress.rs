use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use futures_util::stream::{Fuse, FusedStream, StreamExt as _};
use pin_project_lite::pin_project;

use crate::config::{ConfigError, check};
use crate::macros::debug_shows;

/// The progress of a stream. See [`StreamExt::progress`](super::StreamExt::progress).
///
/// # Examples
///
/// ```
/// use mtaio::stream::Progress;
///
/// let import = Progress::new(250, Some(1_000));
/// assert_eq!(import.fraction(), Some(0.25));
/// assert!(!import.is_finished);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The number of items so far.
    pub done: u64,
    /// The expected number of items, if the source knows it.
    pub total: Option<u64>,
    /// Whether the stream has ended.
    pub is_finished: bool,
}

impl Progress {
    /// Creates a progress value, for code that counts its own items. It is finished when `done` reaches `total`.
    pub fn new(done: u64, total: Option<u64>) -> Self {
        Self { done, total, is_finished: total.is_some_and(|total| done >= total) }
    }

    /// Returns the finished fraction, from 0 to 1, if the total is known.
    pub fn fraction(&self) -> Option<f64> {
        match self.total {
            _ if self.is_finished => Some(1.0),
            None | Some(0) => None,
            Some(total) => Some((self.done as f64 / total as f64).min(1.0)),
        }
    }
}

pin_project! {
    /// The stream returned by [`StreamExt::progress`](super::StreamExt::progress).
    #[must_use = "streams do nothing unless polled"]
    pub struct Reported<S, F> {
        #[pin]
        source: Fuse<S>,
        report: F,
        every: u64,
        done: u64,
    }
}

impl<S: Stream, F: FnMut(Progress)> Reported<S, F> {
    pub(super) fn new(source: S, every: u64, report: F) -> Result<Self, ConfigError> {
        check(every > 0, "every", every, "1 or more")?;
        Ok(Self { source: source.fuse(), report, every, done: 0 })
    }
}

impl<S: Stream, F: FnMut(Progress)> Stream for Reported<S, F> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut this = self.project();
        if this.source.is_terminated() {
            return Poll::Ready(None);
        }
        let item = ready!(this.source.as_mut().poll_next(cx));
        *this.done += u64::from(item.is_some());
        let done = *this.done;
        if item.is_none() {
            (this.report)(Progress { done, total: Some(done), is_finished: true });
        } else if done.is_multiple_of(*this.every) {
            let left = this.source.size_hint().1.and_then(|max| u64::try_from(max).ok());
            let total = left.and_then(|left| left.checked_add(done));
            (this.report)(Progress { done, total, is_finished: false });
        }
        Poll::Ready(item)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.source.size_hint()
    }
}

debug_shows! { [S, F] Reported[S, F] { done: done } }
