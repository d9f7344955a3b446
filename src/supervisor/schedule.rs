//! The ticks of a task that runs at a fixed rate.

use std::time::Duration;

use mtaio_runtime::Instant;

/// Ticks at `start + n * period`, leaving out those that fall during a run.
pub(super) struct Schedule {
    due: Instant,
    period: Duration,
}

impl Schedule {
    pub(super) const fn new(start: Instant, period: Duration) -> Self {
        Self { due: start, period }
    }

    /// Returns the next tick.
    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    /// Records that a run begins `now`. It serves all ticks that are due.
    pub(super) fn begin_run(&mut self, now: Instant) {
        self.skip_to(now);
        if self.due == now {
            self.due = now + self.period;
        }
    }

    /// Records that a run ends `now`, and returns the time until the next tick.
    pub(super) fn end_run(&mut self, now: Instant) -> Duration {
        self.skip_to(now);
        self.due - now
    }

    /// Skips the ticks before `now`.
    fn skip_to(&mut self, now: Instant) {
        if self.due < now {
            let period = self.period.as_nanos();
            let late = (now - self.due).as_nanos();
            // This is less than one period, and 100 years in nanoseconds fit in a `u64`.
            let left = u64::try_from(late.next_multiple_of(period) - late).unwrap_or(u64::MAX);
            self.due = now + Duration::from_nanos(left);
        }
    }
}
