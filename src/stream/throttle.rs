//! The operators that reduce the rate of a stream.

use std::mem;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use mtaio_runtime::{Coop, Instant, Runtime};

use super::errors::IsError;
use super::operator::{Grid, Operator, TimedStream};

/// The stream returned by [`Timed::debounce`](super::Timed::debounce).
pub type Debounce<S, R> = TimedStream<S, R, Newest<<S as Stream>::Item>>;

/// The stream returned by [`Timed::throttle`](super::Timed::throttle).
pub type Throttle<S, R> = TimedStream<S, R, Throttler<<S as Stream>::Item>>;

/// The stream returned by [`Timed::throttle_latest`](super::Timed::throttle_latest).
pub type ThrottleLatest<S, R> = TimedStream<S, R, Newest<<S as Stream>::Item>>;

/// The stream returned by [`Timed::sample`](super::Timed::sample).
pub type Sample<S, R> = TimedStream<S, R, Newest<<S as Stream>::Item>>;

/// Returns an item, then drops items for a period. No items are stored, so the stream can be `Send` even if the items
/// aren't.
#[allow(unnameable_types, reason = "internal: users name it through a type alias")]
pub struct Throttler<T> {
    period: Duration,
    opens: Instant,
    is_error: IsError<T>,
}

impl<T> Throttler<T> {
    pub(super) const fn new(period: Duration, is_error: IsError<T>) -> Self {
        Self { period, opens: Instant::ZERO, is_error }
    }
}

impl<T> Operator<T> for Throttler<T> {
    type Output = T;

    fn push<R: Runtime>(&mut self, item: T, rt: &R, dropped: &mut u64) -> Option<T> {
        if (self.is_error)(&item) {
            return Some(item);
        }

        let now = rt.now();
        if now < self.opens {
            *dropped += 1;
            return None;
        }
        self.opens = now + self.period;
        Some(item)
    }

    fn due<R: Runtime>(&mut self, _: &R) -> Option<Instant> {
        None
    }

    fn flush<R: Runtime>(&mut self, _: &R) -> Option<T> {
        None
    }
}

/// Holds the newest item until it is due.
#[allow(unnameable_types, reason = "internal: users name it through a type alias")]
pub struct Newest<T> {
    rule: Rule,
    periods: Grid,
    held: Option<T>,
    is_error: IsError<T>,
    /// An error that is returned next, or right after the held item.
    error: Option<T>,
    due: Instant,
    /// Whether the last poll of `throttle_latest` returned an item.
    has_returned: bool,
    catch_up: Option<CatchUp>,
}

/// When the newest item is due.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rule {
    /// One period after it arrived.
    Debounce,
    /// At the end of its period in the [`Grid`].
    Sample,
    /// One period after the last returned item, or immediately if that time has passed.
    ThrottleLatest,
}

impl<T> Newest<T> {
    pub(super) const fn new(rule: Rule, period: Duration, is_error: IsError<T>) -> Self {
        Self {
            rule,
            periods: Grid::new(period),
            held: None,
            is_error,
            error: None,
            due: Instant::ZERO,
            has_returned: false,
            catch_up: None,
        }
    }

    /// If there is an error, returns the held item first, and the error on the next call.
    fn flush_error<R: Runtime>(&mut self, rt: &R) -> Option<T> {
        self.error.as_ref()?;
        if self.held.is_some() {
            return self.flush(rt);
        }
        // A consumer that is slow to handle the error skips ahead too.
        self.has_returned = self.rule == Rule::ThrottleLatest;
        self.error.take()
    }
}

impl<T> Operator<T> for Newest<T> {
    type Output = T;

    fn poll_backlog<R: Runtime>(
        &mut self,
        source: Pin<&mut impl Stream<Item = T>>,
        cx: &mut Context<'_>,
        rt: &R,
        dropped: &mut u64,
    ) -> Poll<Option<T>> {
        if self.error.is_none() && mem::take(&mut self.has_returned) && rt.now() >= self.due {
            self.catch_up = Some(CatchUp::new(rt.now() + self.periods.step));
        }
        if let Some(catch_up) = &mut self.catch_up {
            let hold = |item| {
                if (self.is_error)(&item) {
                    self.error = Some(item);
                    return ControlFlow::Break(());
                }
                *dropped += u64::from(self.held.replace(item).is_some());
                ControlFlow::Continue(())
            };
            ready!(catch_up.poll(source, cx, rt, hold));
            self.catch_up = None;
        }
        // After a catch-up, the newest item is overdue, so the stream returns it next.
        Poll::Ready(self.flush_error(rt))
    }

    fn push<R: Runtime>(&mut self, item: T, rt: &R, dropped: &mut u64) -> Option<T> {
        if (self.is_error)(&item) {
            self.error = Some(item);
            return self.flush_error(rt);
        }

        let now = rt.now();
        let before = self.held.replace(item);
        // `debounce` treats items that are ready back to back as one burst, however long they take to produce.
        let is_over = now >= self.due && self.rule != Rule::Debounce;
        if self.rule == Rule::Sample {
            self.due = self.periods.start_of(now) + self.periods.step;
        } else if is_over || self.rule == Rule::Debounce {
            self.due = now + self.periods.step;
        }
        if !is_over {
            *dropped += u64::from(before.is_some());
            return None;
        }
        self.has_returned = self.rule == Rule::ThrottleLatest;
        // If no item was held, `throttle_latest` returns the new one immediately.
        before.or_else(|| self.held.take_if(|_| self.rule != Rule::Sample))
    }

    fn due<R: Runtime>(&mut self, rt: &R) -> Option<Instant> {
        self.periods.begin(rt);
        self.held.as_ref().map(|_| self.due)
    }

    fn flush<R: Runtime>(&mut self, rt: &R) -> Option<T> {
        if self.rule == Rule::ThrottleLatest {
            self.due = rt.now() + self.periods.step;
            self.has_returned = true;
        }
        self.held.take()
    }
}

/// Takes the items that piled up in the source while the consumer was busy.
struct CatchUp {
    /// When to stop if the source is always ready.
    until: Instant,
    items_left: u32,
    /// Whether the last poll of the source found nothing.
    was_pending: bool,
    coop: Coop,
}

/// Ends a catch-up even if the clock stands still, as it does in virtual time.
const MAX_BACKLOG: u32 = 1 << 20;

impl CatchUp {
    const fn new(until: Instant) -> Self {
        Self { until, items_left: MAX_BACKLOG, was_pending: false, coop: Coop::new() }
    }

    fn poll<S: Stream>(
        &mut self,
        mut source: Pin<&mut S>,
        cx: &mut Context<'_>,
        rt: &impl Runtime,
        mut take: impl FnMut(S::Item) -> ControlFlow<()>,
    ) -> Poll<()> {
        // `now_or_never` polls with a no-op waker, and wants whatever is ready right now.
        let may_yield = !cx.waker().data().is_null();
        loop {
            ready!(self.coop.poll_proceed(cx));
            let flow = match source.as_mut().poll_next(cx) {
                Poll::Ready(Some(item)) => take(item),
                // The source may only be yielding. It is empty if the next poll finds nothing.
                Poll::Pending if may_yield && !self.was_pending => {
                    self.was_pending = true;
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Pending | Poll::Ready(None) => return Poll::Ready(()),
            };

            self.coop.next();
            self.was_pending = false;
            self.items_left -= 1;
            if flow.is_break() || self.items_left == 0 || rt.now() >= self.until {
                return Poll::Ready(());
            }
        }
    }
}
