use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use futures_util::stream::{Fuse, StreamExt as _};
use mtaio_runtime::{Coop, Instant, Runtime};
use pin_project_lite::pin_project;

use super::source::{Stop, read_ready};
use crate::time::Timer;

pin_project! {
    /// The stream returned by most [`Timed`](super::Timed) methods. `O` is the kind of operation.
    #[must_use = "streams do nothing unless polled"]
    pub struct TimedStream<S, R: Runtime, O> {
        #[pin]
        source: Fuse<S>,
        rt: R,
        #[pin]
        timer: Timer<R::Sleep>,
        operator: O,
        dropped: u64,
        coop: Coop,
    }
}

/// The operation of a [`TimedStream`]. The operator decides which items to hold, drop and return. The
/// stream polls the source and waits.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Operator<T> {
    type Output;

    /// Runs at the start of each poll, to deal with what piled up while the consumer was busy.
    /// Returns `None` to continue as usual.
    fn poll_backlog<R: Runtime>(
        &mut self,
        _source: Pin<&mut impl Stream<Item = T>>,
        _cx: &mut Context<'_>,
        _rt: &R,
        _dropped: &mut u64,
    ) -> Poll<Option<Self::Output>> {
        Poll::Ready(None)
    }

    /// Accepts an item from the source, and returns any output that it completes. Adds dropped items to `dropped`.
    fn push<R: Runtime>(&mut self, item: T, rt: &R, dropped: &mut u64) -> Option<Self::Output>;

    /// The instant at which the held items have to be returned. `None` while nothing is held.
    ///
    /// The first poll of the stream calls this before it takes an item.
    fn due<R: Runtime>(&mut self, rt: &R) -> Option<Instant>;

    /// Returns held items because they are due, or because the source has ended.
    fn flush<R: Runtime>(&mut self, rt: &R) -> Option<Self::Output>;
}

impl<S: Stream, R: Runtime, O: Operator<S::Item>> TimedStream<S, R, O> {
    pub(super) fn new(source: S, rt: R, operator: O) -> Self {
        let source = source.fuse();
        let timer = Timer::new();
        let coop = Coop::new();
        Self { source, rt, timer, operator, dropped: 0, coop }
    }

    pub(super) fn map_operator<P>(self, map: impl FnOnce(O) -> P) -> TimedStream<S, R, P> {
        let Self { source, rt, timer, operator, dropped, coop } = self;
        TimedStream { source, rt, timer, operator: map(operator), dropped, coop }
    }

    /// Returns how many items `debounce`, `throttle`, `throttle_latest` or `sample` dropped. Batches and windows drop
    /// none.
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }
}

impl<S: Stream, R: Runtime, O: Operator<S::Item>> Stream for TimedStream<S, R, O> {
    type Item = O::Output;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<O::Output>> {
        let mut this = self.project();
        let rt = &*this.rt;
        let backlog = this.operator.poll_backlog(this.source.as_mut(), cx, rt, this.dropped);
        if let Some(output) = ready!(backlog) {
            return Poll::Ready(Some(output));
        }

        // Held items that are due come before newer items, even if this poll is late.
        if this.operator.due(rt).is_some_and(|due| rt.now() >= due) {
            return Poll::Ready(this.operator.flush(rt));
        }

        let push = |item| this.operator.push(item, rt, this.dropped);
        match ready!(read_ready(this.source, this.coop, cx, push)) {
            Stop::Output(output) => return Poll::Ready(Some(output)),
            Stop::SourceEnded => {}
            Stop::SourcePending => {
                let Some(due) = this.operator.due(rt) else { return Poll::Pending };
                ready!(this.timer.poll_until(cx, rt, due));
            }
        }
        Poll::Ready(this.operator.flush(rt))
    }
}

/// Consecutive periods, starting at the first poll.
pub(super) struct Grid {
    pub(super) origin: Instant,
    pub(super) step: Duration,
}

impl Grid {
    pub(super) const fn new(step: Duration) -> Self {
        Self { origin: Instant::MAX, step }
    }

    /// Starts the first period, unless it has started.
    pub(super) fn begin<R: Runtime>(&mut self, rt: &R) {
        if self.origin == Instant::MAX {
            self.origin = rt.now();
        }
    }

    /// The start of the period that contains `at`.
    pub(super) fn start_of(&self, at: Instant) -> Instant {
        let elapsed = at.saturating_duration_since(self.origin).as_nanos() % self.step.as_nanos();
        // This fits in a `u64`, since it is less than a step, which is at most 100 years.
        at.saturating_sub(Duration::from_nanos(u64::try_from(elapsed).unwrap_or(0)))
    }
}
