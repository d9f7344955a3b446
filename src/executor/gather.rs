use std::convert::Infallible;
use std::iter::Enumerate;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use mtaio_runtime::Coop;

use super::error::{GatherError, Rejection, RunError};
use super::launch::{InFlight, Launch, Limited};
use super::permits::{Patience, Permit, Turn};
use crate::macros::debug_shows;

/// A set of futures whose results are collected when you await it.
///
/// See [`TaskExecutor::gather`](super::TaskExecutor::gather) and
/// [`TaskExecutor::map`](super::TaskExecutor::map).
#[must_use = "nothing runs before it is awaited"]
pub struct Gather<I, L> {
    futures: I,
    launch: L,
    is_ordered: bool,
}

impl<I: Iterator<Item: Future>, L: Launch<I::Item>> Gather<I, L> {
    pub(super) const fn new(futures: I, launch: L) -> Self {
        Self { futures, launch, is_ordered: true }
    }

    /// Returns the results in completion order.
    pub const fn unordered(mut self) -> Self {
        self.is_ordered = false;
        self
    }

    /// Returns plain values, for futures that don't return a `Result`. The remaining futures are
    /// cancelled only if a future fails to complete, for example because it panics.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the futures in flight.
    pub const fn values(self) -> Values<I, L> {
        Values(self)
    }

    /// Runs every future to completion and returns each result: the output, or the [`RunError`] that prevented it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the futures in flight.
    pub const fn settle(self) -> Settle<I, L> {
        Settle(self)
    }

    fn collect<V, E, O>(
        self,
        check: Check<OutputOf<I>, V, E>,
        finish: fn(Result<Vec<V>, E>) -> O,
    ) -> Gathering<I, L, Collect<OutputOf<I>, V, E, O>> {
        let (expected, at_most) = self.futures.size_hint();
        let is_endless = at_most.is_none_or(|count| count > MAX_EAGER);
        let values = Ok(Vec::with_capacity(expected.min(MAX_RESERVED)));
        Gathering {
            futures: Some(self.futures.enumerate()),
            next: None,
            launch: self.launch,
            turn: None,
            rejected: None,
            is_endless,
            started: 0,
            in_flight: InFlight::new(),
            collect: Some(Collect { values, is_ordered: self.is_ordered, check, finish }),
            coop: Coop::new(),
        }
    }
}

// The comment in the `where` clause is for users: the compiler quotes it if they await a gather whose futures don't
// return a `Result`.
impl<I, L, T, E> IntoFuture for Gather<I, L>
where
    // For plain values, use `gather.values().await`. For every result, use `gather.settle().await`.
    for<'any> I: Iterator<Item: Future<Output = Result<T, E>>>,
    L: Launch<I::Item>,
{
    type Output = Result<Vec<T>, GatherError<E>>;
    type IntoFuture = Gathering<I, L, Collect<Result<T, E>, T, GatherError<E>, Self::Output>>;

    fn into_future(self) -> Self::IntoFuture {
        let check = |index, result| match result {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(GatherError::Failed { index, error }),
            Err(error) => Err(GatherError::Unfinished { index, error }),
        };
        self.collect(check, |values| values)
    }
}

/// A [`Gather`] of futures that return plain values. See [`Gather::values`].
#[must_use = "nothing runs before it is awaited"]
pub struct Values<I, L>(Gather<I, L>);

impl<I, L> IntoFuture for Values<I, L>
where
    for<'any> I: Iterator<Item: Future>,
    L: Launch<I::Item>,
{
    type Output = Result<Vec<OutputOf<I>>, GatherError<Infallible>>;
    type IntoFuture =
        Gathering<I, L, Collect<OutputOf<I>, OutputOf<I>, GatherError<Infallible>, Self::Output>>;

    fn into_future(self) -> Self::IntoFuture {
        let check = |index, result: Result<_, RunError>| {
            result.map_err(|error| GatherError::Unfinished { index, error })
        };
        self.0.collect(check, |values| values)
    }
}

/// A [`Gather`] that returns every result. See [`Gather::settle`].
#[must_use = "nothing runs before it is awaited"]
pub struct Settle<I, L>(Gather<I, L>);

impl<I, L> IntoFuture for Settle<I, L>
where
    for<'any> I: Iterator<Item: Future>,
    L: Launch<I::Item>,
{
    type Output = Vec<Result<OutputOf<I>, RunError>>;
    type IntoFuture = Gathering<
        I,
        L,
        Collect<OutputOf<I>, Result<OutputOf<I>, RunError>, Infallible, Self::Output>,
    >;

    fn into_future(self) -> Self::IntoFuture {
        self.0.collect(|_, result| Ok(result), |Ok(results)| results)
    }
}

/// The future returned by [`Gather`], [`Values`] and [`Settle`].
///
/// # Cancel safety
///
/// Dropping it cancels the futures in flight.
// `F` and `Running` are parameters so that the compiler can prove `Send` even if the types have lifetimes.
#[must_use = "futures do nothing unless polled"]
pub struct Gathering<
    I: Iterator<Item: Future>,
    L: Launch<I::Item>,
    C,
    F = <I as Iterator>::Item,
    Running = <L as Launch<<I as Iterator>::Item>>::Running,
> {
    /// The futures that have not started. `None` once the last one has started, or after the first error.
    futures: Option<Enumerate<I>>,
    /// The one to start next, once it has been taken from `futures`.
    next: Option<(usize, F)>,
    launch: L,
    /// The pending permit request, while this gather is waiting for other work to release a permit.
    turn: Turn,
    /// The index of a future that the executor rejected. It is reported after those in flight have
    /// ended, since an error would cancel them.
    rejected: Option<(usize, Rejection)>,
    /// Whether there may be too many futures to start them all before looking at a result.
    is_endless: bool,
    /// The number of futures that were put in flight since the last wait for a result.
    started: usize,
    in_flight: InFlight<Running>,
    /// `None` once this future has completed.
    collect: Option<C>,
    coop: Coop,
}

type OutputOf<I> = <<I as Iterator>::Item as Future>::Output;
type IndexedResult<I> = (usize, Result<OutputOf<I>, RunError>);

/// Maps a future's index and result to a value or an error.
type Check<T, V, E> = fn(usize, Result<T, RunError>) -> Result<V, E>;

/// Collects results of type `T` into values of type `V`, or into the first error `E`, and converts that to the output
/// `O`.
pub struct Collect<T, V, E, O> {
    /// The values so far, or the first error. In ordered mode, a slot is `None` until its future completes.
    values: Result<Vec<Option<V>>, E>,
    is_ordered: bool,
    check: Check<T, V, E>,
    finish: fn(Result<Vec<V>, E>) -> O,
}

/// The number of results that one poll collects before it lets other tasks run.
const RESULTS_A_POLL: usize = 256;

/// The number of results to allocate for in advance.
const MAX_RESERVED: usize = 1024;

/// An iterator that may be longer than this is treated as endless.
const MAX_EAGER: usize = 1 << 20;

/// The number of futures that an endless iterator starts before it lets them run.
const MAX_STARTS: usize = 1024;

impl<I, L, T, V, E, O> Future for Gathering<I, L, Collect<T, V, E, O>>
where
    for<'any> I: Iterator<Item: Future<Output = T>>,
    L: Launch<I::Item>,
{
    type Output = O;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<O> {
        // The futures are pinned in the slots; nothing else is polled through a pin.
        let this = self.get_mut();
        ready!(this.coop.poll_proceed(cx));
        for _ in 0..RESULTS_A_POLL {
            match ready!(this.poll_result(cx)) {
                Some((index, result)) => {
                    let collect = this.collect.as_mut();
                    if collect.is_some_and(|collect| collect.is_first_error(index, result)) {
                        this.stop();
                        L::cancel(&mut this.in_flight);
                    }
                }
                None => {
                    let collect = this.collect.take();
                    let collect = collect.unwrap_or_else(|| panic!("polled after completion"));
                    return Poll::Ready(collect.finish());
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<I: Iterator<Item: Future>, L: Launch<I::Item>, C> Gathering<I, L, C> {
    /// Starts as many futures as the limit allows, and returns the next result. Returns `None` after the
    /// last.
    fn poll_result(&mut self, cx: &mut Context<'_>) -> Poll<Option<IndexedResult<I>>> {
        while self.rejected.is_none() && !self.must_yield() && self.has_next() {
            let Poll::Ready(permit) = self.poll_permit(cx) else { break };
            if let Some(result) = self.start_next(permit) {
                return Poll::Ready(Some(result));
            }
        }

        match self.in_flight.poll_next(cx) {
            Poll::Ready(Some(result)) => return Poll::Ready(Some(ended(result))),
            Poll::Ready(None) => {
                if let Some((index, rejection)) = self.rejected.take() {
                    return Poll::Ready(Some((index, Err(rejection.into()))));
                }
                // None of our futures is running, but the next one may be waiting for a permit.
                if !self.has_next() {
                    return Poll::Ready(None);
                }
            }
            Poll::Pending => {}
        }

        if self.must_yield() {
            cx.waker().wake_by_ref();
        }
        self.started = 0;
        Poll::Pending
    }

    /// Starts the next future, and returns its result if it is ready immediately.
    ///
    /// A separate function, so that its copies of the future are off the stack while the iterator
    /// makes the next one.
    #[inline]
    fn start_next(
        &mut self,
        permit: Result<Option<Permit>, Rejection>,
    ) -> Option<IndexedResult<I>> {
        let (index, future) = self.next.take()?;
        let launch = |permit| self.launch.launch(Limited::admitted(future, permit));
        let running = match permit.and_then(launch) {
            Ok(running) => running,
            Err(rejection) => {
                self.rejected = Some((index, rejection));
                return None;
            }
        };

        if let Poll::Ready(result) = self.in_flight.start(index, || running) {
            return Some(ended(result));
        }
        self.started += 1;
        None
    }

    const fn must_yield(&self) -> bool {
        self.is_endless && self.started >= MAX_STARTS
    }

    /// Whether there is a future to start.
    fn has_next(&mut self) -> bool {
        if self.next.is_none() {
            self.next = self.futures.as_mut().and_then(Iterator::next);
        }
        let has_next = self.next.is_some();
        if !has_next {
            self.stop();
        }
        has_next
    }

    /// Stops starting futures: drops the iterator and everything it holds, and releases the permits.
    fn stop(&mut self) {
        (self.futures, self.next, self.turn) = (None, None, None);
    }

    /// Waits for a permit to start one more future.
    fn poll_permit(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Permit>, Rejection>> {
        // If this gather holds every permit, there is no need to queue: its own futures will wake it.
        let max = self.launch.permits().map_or(usize::MAX, |permits| permits.count());
        if self.turn.is_none() && self.in_flight.len() >= max {
            return Poll::Pending;
        }
        self.launch.poll_permit(&mut self.turn, Patience::Endless, cx)
    }
}

/// Converts the reason why a future did not complete into a [`RunError`].
fn ended<T, E: Into<RunError>>(
    (index, result): (usize, Result<T, E>),
) -> (usize, Result<T, RunError>) {
    (index, result.map_err(Into::into))
}

impl<T, V, E, O> Collect<T, V, E, O> {
    /// Adds a result, and returns whether it is the first error. Results after that are ignored.
    fn is_first_error(&mut self, index: usize, result: Result<T, RunError>) -> bool {
        let Ok(values) = &mut self.values else { return false };
        match (self.check)(index, result) {
            Ok(value) if self.is_ordered => {
                if values.len() <= index {
                    values.resize_with(index + 1, || None);
                }
                values[index] = Some(value);
            }
            Ok(value) => values.push(Some(value)),
            Err(error) => {
                self.values = Err(error);
                return true;
            }
        }
        false
    }

    fn finish(self) -> O {
        (self.finish)(self.values.map(|values| values.into_iter().flatten().collect()))
    }
}

// `Gathering` can be `Unpin` because each running future is boxed, and no other field is pinned.
impl<I: Iterator<Item: Future>, L: Launch<I::Item>, C> Unpin for Gathering<I, L, C> {}

debug_shows! { [I, L] Gather[I, L] { ordered: is_ordered } }
