use std::time::Duration;

use mtaio_runtime::Instant;

/// Admits at most one log event per interval. It has no lock, so that it can share its owner's.
#[derive(Clone, Debug)]
pub struct LogLimit {
    interval: Duration,
    next: Instant,
}

impl LogLimit {
    /// Creates a limit that admits its first event immediately.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, next: Instant::ZERO }
    }

    /// Returns whether an event may be logged at `now`. If so, the next interval begins.
    pub fn admits(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next = now.saturating_add(self.interval);
        }
        is_due
    }
}
