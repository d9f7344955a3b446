use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use mtaio_runtime::{Coop, DynRuntime, Instant, Runtime};

use super::timer::Timer;
use crate::config::{ConfigError, check_period};
use crate::macros::debug_shows;

/// Creates an [`Interval`] that ticks immediately, and then every `period`.
///
/// **An interval guarantees no gap between runs**, whichever [`MissedTick`] you choose. For a gap,
/// sleep after each run.
///
/// # Errors
///
/// [`ConfigError`] if `period` is zero or more than 100 years.
pub fn interval<R: Runtime>(rt: &R, period: Duration) -> Result<Interval, ConfigError> {
    Interval::new(rt, period)
}

/// Periodic ticks. The first tick completes immediately. Each later tick is due one period after the previous one was
/// due, even if that one was late.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::{Runtime, RuntimeExt};
/// use mtaio::time::{MissedTick, interval};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let second = Duration::from_secs(1);
/// let mut ticks = interval(&rt, second)?.missed(MissedTick::Skip);
/// let start = ticks.tick().await;
///
/// rt.sleep(second * 7 / 2).await; // Three ticks become due:
/// assert_eq!(ticks.tick().await, start + second); // the first is immediate,
/// assert_eq!(ticks.tick().await, start + 4 * second); // the next on time.
/// assert_eq!(rt.now(), start + 4 * second);
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias = "ticker")]
#[doc(alias = "periodic")]
pub struct Interval {
    rt: DynRuntime,
    /// Armed only when a tick is awaited, so that it doesn't wake a task that is busy with something else.
    /// Never locked: the mutex only makes the interval `Sync`.
    timer: Mutex<Pin<Box<Timer<<DynRuntime as Runtime>::Sleep>>>>,
    due: Instant,
    period: Duration,
    missed: MissedTick,
    coop: Coop,
}

/// The behavior of an [`Interval`] when a tick is so late that the next tick is already due.
///
/// **No variant guarantees a gap between runs.** Even with [`Delay`](Self::Delay), a run that takes
/// longer than the period is followed immediately by the next run. Also, a tick that is less than a
/// period late keeps the schedule. For a gap, sleep after each run, as a supervisor's
/// `try_spawn_every` does.
#[doc(alias = "MissedTickBehavior")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissedTick {
    /// Catches up by firing the missed ticks immediately. In the long run there are as many ticks as periods.
    #[default]
    Burst,
    /// Skips the missed ticks. The schedule stays the same.
    Skip,
    /// Starts a new schedule: the next tick is due one period after the late one fired.
    Delay,
}

impl Interval {
    /// Creates an interval, as [`interval`] does.
    pub fn new<R: Runtime>(rt: &R, period: Duration) -> Result<Self, ConfigError> {
        check_period("period", period)?;
        let timer = Mutex::new(Box::pin(Timer::new()));
        let missed = MissedTick::default();
        Ok(Self {
            rt: DynRuntime::new(rt),
            timer,
            due: rt.now(),
            period,
            missed,
            coop: Coop::new(),
        })
    }

    /// Waits for the next tick and returns the instant at which it was due.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::time::interval;
    /// use mtaio::{Runtime, RuntimeExt};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let mut heartbeat = interval(&rt, Duration::from_secs(10))?;
    /// let start = heartbeat.tick().await;
    ///
    /// rt.sleep(Duration::from_secs(3)).await; // Work between ticks doesn't shift the schedule.
    /// heartbeat.tick().await;
    /// assert_eq!(rt.now() - start, Duration::from_secs(10));
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no tick: the next call waits for the same one.
    pub async fn tick(&mut self) -> Instant {
        poll_fn(|cx| self.poll_tick(cx)).await
    }

    /// Sets the behavior after missed ticks. Default: [`MissedTick::Burst`].
    #[must_use]
    pub const fn missed(mut self, missed: MissedTick) -> Self {
        self.missed = missed;
        self
    }

    /// Moves the next tick to `due`. Later ticks follow at the usual period.
    #[doc(alias = "interval_at")]
    pub const fn reset_to(&mut self, due: Instant) {
        self.due = due;
    }

    /// Returns the time between two ticks.
    pub const fn period(&self) -> Duration {
        self.period
    }

    /// Polls for the next tick. This is the equivalent of [`tick`](Self::tick) for manual `poll` implementations.
    pub fn poll_tick(&mut self, cx: &mut Context<'_>) -> Poll<Instant> {
        ready!(self.coop.poll_proceed(cx));
        let due = self.due;
        let timer = self.timer.get_mut().unwrap_or_else(PoisonError::into_inner);
        ready!(timer.as_mut().poll_until(cx, &self.rt, due));
        self.due = self.after(due);
        self.coop.next();
        Poll::Ready(due)
    }

    /// Returns when the next tick is due, given that the current one was due at `due`.
    fn after(&self, due: Instant) -> Instant {
        let next = due + self.period;
        if self.missed == MissedTick::Burst {
            return next;
        }
        let now = self.rt.now();
        if now < next {
            return next;
        }
        match self.missed {
            MissedTick::Burst => next,
            MissedTick::Delay => now + self.period,
            MissedTick::Skip => {
                let period = self.period.as_nanos();
                let into_period = (now - due).as_nanos() % period;
                // This is at most one period, and 100 years in nanoseconds fits in a `u64`.
                let left = u64::try_from(period - into_period).unwrap_or(u64::MAX);
                now + Duration::from_nanos(left)
            }
        }
    }

    /// Returns the ticks as an endless stream.
    pub const fn into_stream(self) -> Ticks {
        Ticks(self)
    }
}

debug_shows! { [] Interval[] { due: due, period: period, missed: missed } }

/// The stream returned by [`Interval::into_stream`].
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct Ticks(Interval);

impl Stream for Ticks {
    type Item = Instant;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Instant>> {
        self.0.poll_tick(cx).map(Some)
    }
}

// The timer is boxed, so the interval itself needn't be pinned.
impl Unpin for Interval {}
