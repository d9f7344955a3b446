//! Timeouts, deadlines, intervals and backoff: results, timing and costs.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod allocations;
mod attach;
mod backoff;
mod cascade;
mod clamped_delays;
mod deadline;
mod group;
mod interval;
mod interval_exact;
mod jitter;
mod moved_deadlines;
mod system_clock;
mod timeout;
mod timeout_exact;

use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

/// The longest duration that a setting accepts.
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
