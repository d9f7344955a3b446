use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use futures_util::stream::{Fuse, StreamExt as _};
use mtaio_runtime::{Instant, Runtime};
use pin_project_lite::pin_project;

use crate::time::{Elapsed, Timer, WaitLimit};

pin_project! {
    /// The stream returned by [`Timed::timeout_each`](super::Timed::timeout_each).
    ///
    /// # Cancel safety
    ///
    /// Dropping a future that waits for the next item loses nothing. The time it spent waiting counts toward the next
    /// future's limit.
    #[must_use = "streams do nothing unless polled"]
    pub struct TimeoutEach<S, R: Runtime> {
        #[pin]
        source: Fuse<S>,
        rt: R,
        #[pin]
        timer: Timer<R::Sleep>,
        limit: Duration,
        began: Option<Instant>,
        // The inherited deadline has passed.
        is_over: bool,
    }
}

impl<S: Stream, R: Runtime> TimeoutEach<S, R> {
    pub(super) fn new(source: S, rt: R, limit: Duration) -> Self {
        let source = source.fuse();
        let timer = Timer::new();
        Self { source, rt, timer, limit, began: None, is_over: false }
    }
}

impl<S: Stream, R: Runtime> Stream for TimeoutEach<S, R> {
    type Item = Result<S::Item, Elapsed>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut this = self.project();
        if *this.is_over {
            return Poll::Ready(None);
        }
        if let Poll::Ready(item) = this.source.as_mut().poll_next(cx) {
            *this.began = None;
            return Poll::Ready(item.map(Ok));
        }
        let rt = &*this.rt;
        let began = *this.began.get_or_insert_with(|| rt.now());
        let limit = WaitLimit::new(began, Some(*this.limit));
        ready!(this.timer.as_mut().poll_until(cx, rt, limit.at.unwrap_or(Instant::MAX)));
        *this.began = None;
        let elapsed = limit.elapsed(rt.now());
        *this.is_over = elapsed.is_inherited();
        Poll::Ready(Some(Err(elapsed)))
    }
}
