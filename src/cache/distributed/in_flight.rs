//! The concurrent requests of one read or write.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use pin_project_lite::pin_project;

pin_project! {
    /// Yields the results of requests as they finish, like a [`FuturesUnordered`]. Most operations
    /// ask one node, which needs no allocation.
    pub(super) struct InFlight<F> {
        #[pin]
        first: Option<F>,
        others: Option<FuturesUnordered<F>>,
    }
}

impl<F> InFlight<F> {
    pub(super) const fn new() -> Self {
        Self { first: None, others: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.as_ref().is_none_or(FuturesUnordered::is_empty)
    }

    /// Adds a request. Requests begin in the order in which they were added.
    pub(super) fn push(self: Pin<&mut Self>, request: F) {
        if self.is_empty() {
            self.project().first.set(Some(request));
        } else {
            self.project().others.get_or_insert_default().push(request);
        }
    }
}

impl<F: Future> Stream for InFlight<F> {
    type Item = F::Output;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let mut this = self.project();
        let first = this.first.as_mut().as_pin_mut().map(|first| first.poll(cx));
        if let Some(Poll::Ready(output)) = first {
            this.first.set(None);
            return Poll::Ready(Some(output));
        }

        match this.others.as_mut().map_or(Poll::Ready(None), |others| others.poll_next_unpin(cx)) {
            Poll::Ready(None) if first.is_some() => Poll::Pending,
            polled => polled,
        }
    }
}
