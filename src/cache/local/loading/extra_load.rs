//! Decides when a busy key gets an extra load.
//!
//! A dropped load restarts in the oldest waiter, who usually has the least time left. After a hang,
//! each waiter in turn could start a load and leave before it ends, however healthy the origin is.
//! So once loads keep being dropped, the next caller to arrive runs an extra load instead of
//! queueing. It has all of its time left, and is known to be polled.
//!
//! This can't sustain itself. Each extra load needs another dropped regular load, and one that is
//! dropped itself doesn't count. The first result ends the flight, and with it this state.
//!
//! Reordering the queue is no alternative. If the newest waiter always took over a dropped load, a
//! patient caller would starve, and alternating would slow quiet keys.

use std::time::Duration;

use mtaio_runtime::Instant;

/// How many dropped loads of a flight are no cause for concern.
const TOLERATED_DROPS: u8 = 2;
/// Loads must keep being dropped for `load_patience` divided by this, and for `MIN_STREAK`.
const PATIENCE_DIVISOR: u32 = 20;
const MIN_STREAK: Duration = Duration::from_secs(3);

/// A flight's dropped loads, and its extra load.
#[derive(Default)]
pub(super) struct ExtraLoad {
    tolerated: u8,
    /// When the first dropped load that wasn't tolerated began.
    dropping_since: Option<Instant>,
    /// How long loads have kept being dropped, or zero if none was since the last extra load began.
    streak: Duration,
    /// The number of the latest extra load.
    number: u32,
    running_since: Option<Instant>,
}

impl ExtraLoad {
    /// Records that a regular load was dropped.
    pub(super) fn count_drop(&mut self, began: Instant) {
        // The load of a missing key doesn't read the clock unless it had to wait.
        let is_timed = began != Instant::ZERO;

        if self.tolerated < TOLERATED_DROPS {
            self.tolerated += 1;
        } else if is_timed {
            self.streak =
                began.saturating_duration_since(*self.dropping_since.get_or_insert(began));
        }
    }

    /// Starts an extra load if one is due, and returns its number.
    ///
    /// An extra load can hang in a caller that never leaves, so it is superseded after `patience`.
    pub(super) fn try_begin(&mut self, now: Instant, patience: Duration) -> Option<u32> {
        let is_due = self.streak >= (patience / PATIENCE_DIVISOR).max(MIN_STREAK);
        let is_taken = self.running_since.is_some_and(|since| now < since + patience);
        if !is_due || is_taken {
            return None;
        }

        self.streak = Duration::ZERO;
        self.running_since = Some(now);
        self.number = self.number.wrapping_add(1);
        Some(self.number)
    }

    pub(super) const fn is_latest(&self, number: u32) -> bool {
        self.number == number
    }

    /// Records that an extra load has ended without a result.
    pub(super) const fn abandon(&mut self, number: u32) {
        if self.is_latest(number) {
            self.running_since = None;
        }
    }
}
