//! Chooses how many messages to ask for after a fetch has failed.

use std::sync::atomic::{AtomicUsize, Ordering};

/// One in this many retries asks for a single message, in case the broker has lowered its limit.
const ERRORS_PER_PROBE: u32 = 8;

/// Brokers such as NATS and SQS reject a fetch above their limit, and that looks like an outage.
///
/// A size that has worked is rarely the cause of an error, so it is retried unchanged. Only retries
/// are smaller: each fetch starts at its full size, so nothing outlasts the errors.
pub(super) struct FetchSize {
    /// The largest size that the broker has accepted since a fetch last had to be made smaller.
    accepted: AtomicUsize,
}

impl FetchSize {
    pub(super) const fn new() -> Self {
        Self { accepted: AtomicUsize::new(1) }
    }

    /// Returns the size for a fetch of up to `max` messages that has failed `errors` times.
    pub(super) fn after(&self, errors: u32, max: usize) -> usize {
        let accepted = self.accepted.load(Ordering::Relaxed).min(max);
        match errors {
            0 => max,
            // The limit may lie well above what is known to work, so move towards it.
            1 => (max / 2).clamp(accepted, accepted.saturating_mul(2)),
            _ if errors % ERRORS_PER_PROBE == 0 => 1,
            _ => accepted,
        }
    }

    /// Records that a fetch of up to `max` messages succeeded with this `size`.
    pub(super) fn succeeded(&self, size: usize, max: usize) {
        if size < max {
            self.accepted.store(size, Ordering::Relaxed);
        } else {
            self.accepted.fetch_max(size, Ordering::Relaxed);
        }
    }
}
