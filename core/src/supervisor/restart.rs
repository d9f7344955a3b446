use std::time::Duration;

use crate::config::{ConfigError, check, check_period};
use crate::time::{Backoff, Jitter};

/// When and how often a [`Supervisor`](super::Supervisor) restarts a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass it to `Supervisor::restart`"]
pub struct Restart {
    pub(super) backoff: Backoff,
    pub(super) healthy_after: Duration,
    pub(super) max: usize,
    pub(super) within: Duration,
}

impl Restart {
    /// Returns the defaults: a backoff of 100 ms that doubles up to 30 s, with jitter, and at most 10 restarts within
    /// 10 minutes.
    pub const fn new() -> Self {
        let backoff = Backoff::exponential(Duration::from_millis(100));
        Self {
            backoff: backoff.with_max(Duration::from_secs(30)).with_jitter(Jitter::Equal),
            healthy_after: Duration::from_secs(60),
            max: 10,
            within: Duration::from_secs(600),
        }
    }

    /// Disables restarts, so the service stops as soon as a task exits.
    pub const fn never() -> Self {
        Self { max: 0, ..Self::new() }
    }

    /// Sets the backoff before restarts. Default: 100 ms, doubling up to 30 s, with equal jitter.
    pub const fn backoff(self, backoff: Backoff) -> Self {
        Self { backoff, ..self }
    }

    /// Sets how long a task must run before its backoff is reset. Default: 60 s.
    pub const fn healthy_after(self, time: Duration) -> Self {
        Self { healthy_after: time, ..self }
    }

    /// Sets the maximum number of `restarts` within a period. If a task exits again after that, the
    /// supervisor gives up and the service stops. Default: 10 within 600 s. The number can be 0 to
    /// 10,000.
    pub const fn give_up_after(self, restarts: usize, within: Duration) -> Self {
        Self { max: restarts, within, ..self }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.backoff.validate()?;
        check_period("healthy_after", self.healthy_after)?;
        check(self.max <= 10_000, "restarts", self.max, "at most 10000")?;
        check_period("within", self.within)
    }
}

impl Default for Restart {
    fn default() -> Self {
        Self::new()
    }
}
