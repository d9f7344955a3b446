//! Finds the limit of an [`AdaptiveConcurrency`](super::AdaptiveConcurrency).
//!
//! The limit is the lower of two: `latency.rs` keeps the service's queue short, and `overload.rs`
//! backs off when calls are rejected or time out. `window.rs` measures the latency, and `reading.rs`
//! interprets it.
//!
//! The constants are empirical. After changing one, run `tests/limits/concurrency/goodput.rs` with
//! `MTAIO_SOAK=1`.

mod latency;
mod overload;
mod reading;
mod window;

use std::time::Duration;

use mtaio_runtime::Instant;

use self::latency::LatencyLimit;
use self::overload::OverloadLimit;
use super::limiter::Outcome;
use super::settings::AdaptiveConcurrencySettings;

/// A round is as many calls as the limit, but at least this many.
const MIN_ROUND: u32 = 10;

pub(super) struct Controller {
    pub(super) settings: AdaptiveConcurrencySettings,
    limit: u32,
    by_latency: LatencyLimit,
    by_overloads: OverloadLimit,
    pub(super) raised: u64,
    pub(super) lowered: u64,
}

impl Controller {
    pub(super) fn new(settings: AdaptiveConcurrencySettings, now: Instant) -> Self {
        let limit = settings.start.clamp(settings.min, settings.max);
        Self {
            settings,
            limit,
            by_latency: LatencyLimit::new(limit, now),
            by_overloads: OverloadLimit::new(now),
            raised: 0,
            lowered: 0,
        }
    }

    pub(super) const fn limit(&self) -> u32 {
        self.limit
    }

    pub(super) fn set(&mut self, settings: AdaptiveConcurrencySettings, now: Instant) {
        if settings.start != self.settings.start {
            *self = Self { raised: self.raised, lowered: self.lowered, ..Self::new(settings, now) };
            return;
        }

        self.by_latency.clamp(&settings);
        self.by_overloads.raise_to(settings.min);
        self.settings = settings;
        if self.allowed() != self.limit {
            self.limit = self.allowed();
            // Calls that began under another limit say nothing about this one.
            self.by_latency.restart_window(now);
            self.by_overloads.restart_round(now);
        }
    }

    /// The estimated no-load latency.
    pub(super) fn latency(&self) -> Option<Duration> {
        self.by_latency.baseline()
    }

    /// Records a finished call. `in_use` is the total weight in use when it ended, including its own.
    pub(super) fn record(&mut self, begun: Instant, now: Instant, outcome: Outcome, in_use: u64) {
        let is_overload = match outcome {
            Outcome::Success => false,
            Outcome::Overload => true,
            Outcome::Ignore => return,
        };
        if self.by_overloads.record(begun, now, is_overload, self.limit, self.settings.min) {
            self.update_limit();
        }

        // During a recovery, the load changes too quickly to be related to a latency.
        if is_overload || self.by_overloads.is_recovering() {
            return;
        }
        if self.by_latency.record(begun, now, in_use, self.limit, &self.settings) {
            self.update_limit();
        }
    }

    fn allowed(&self) -> u32 {
        self.by_latency.limit().min(self.by_overloads.limit())
    }

    fn update_limit(&mut self) {
        let limit = self.allowed();
        self.raised += u64::from(limit > self.limit);
        self.lowered += u64::from(limit < self.limit);
        self.limit = limit;
    }
}
