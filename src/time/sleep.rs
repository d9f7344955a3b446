use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mtaio_runtime::{Coop, Instant, Runtime};
use pin_project_lite::pin_project;

use super::deadline::Deadline;
use super::error::Elapsed;

/// Waits for `duration`, but not beyond the inherited deadline. Both the start time and the deadline are captured when
/// this function is called, not on the first poll.
///
/// # Errors
///
/// [`Elapsed`] at the deadline.
///
/// # Cancel safety
///
/// This function is cancel safe: dropping the future has no side effects.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::Runtime;
/// use mtaio::time::{Deadline, sleep};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let (start, second) = (rt.now(), Duration::from_secs(1));
/// let slept = Deadline::after(&rt, second).attach(async { sleep(&rt, 60 * second).await });
/// assert!(slept.await.is_err());
/// assert_eq!(rt.now(), start + second);
/// assert!(sleep(&rt, 60 * second).await.is_ok());
/// # });
/// ```
pub fn sleep<R: Runtime>(rt: &R, duration: Duration) -> Sleeping<'_, R> {
    let now = rt.now();
    Sleeping::new(rt, now, now.saturating_add(duration))
}

/// Like [`sleep`], but waits until `instant`.
///
/// # Cancel safety
///
/// This function is cancel safe: dropping the future has no side effects.
pub fn sleep_until<R: Runtime>(rt: &R, instant: Instant) -> Sleeping<'_, R> {
    Sleeping::new(rt, rt.now(), instant)
}

pin_project! {
    /// The future returned by [`sleep`] and [`sleep_until`].
    #[must_use = "futures do nothing unless polled"]
    pub struct Sleeping<'a, R: Runtime> {
        #[pin]
        sleep: R::Sleep,
        began: Instant,
        // The deadline that ends the sleep early.
        deadline: Option<Deadline>,
        rt: &'a R,
        coop: Coop,
    }
}

impl<'a, R: Runtime> Sleeping<'a, R> {
    fn new(rt: &'a R, began: Instant, end: Instant) -> Self {
        let deadline = Deadline::current().filter(|deadline| deadline.instant() < end);
        let sleep = rt.sleep_until(deadline.map_or(end, |deadline| deadline.instant()));
        Self { sleep, began, deadline, rt, coop: Coop::new() }
    }
}

impl<R: Runtime> Future for Sleeping<'_, R> {
    type Output = Result<(), Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        // After the deadline every sleep is ready immediately, so a loop of them would never yield.
        ready!(this.coop.poll_proceed(cx));
        ready!(this.sleep.poll(cx));
        Poll::Ready(match this.deadline {
            Some(deadline) => Err(Elapsed::inherited(*deadline, *this.began, this.rt.now())),
            None => Ok(()),
        })
    }
}
