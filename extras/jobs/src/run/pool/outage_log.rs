//! Decides which of a pool's failed calls and recoveries are logged.

use std::time::Duration;

use mtaio::__private::LogLimit;
use mtaio_runtime::Instant;

/// During an outage the calls of all members fail, so its warnings are at least this far apart.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct OutageLog {
    warnings: LogLimit,
    /// How often a recovery may reset `warnings`, so that a flapping store can't flood the log.
    resets: LogLimit,
    /// Whether the latest line is a warning.
    has_warned: bool,
}

impl OutageLog {
    pub(super) const fn new() -> Self {
        Self {
            warnings: LogLimit::new(INTERVAL),
            resets: LogLimit::new(INTERVAL),
            has_warned: false,
        }
    }

    pub(super) fn admits_failure(&mut self, now: Instant) -> bool {
        let is_admitted = self.warnings.admits(now);
        self.has_warned |= is_admitted;
        is_admitted
    }

    pub(super) fn admits_recovery(&mut self, now: Instant) -> bool {
        let is_admitted = std::mem::take(&mut self.has_warned);
        if is_admitted && self.resets.admits(now) {
            self.warnings = LogLimit::new(INTERVAL);
        }
        is_admitted
    }
}
