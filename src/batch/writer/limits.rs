//! A batch writer's settings.

use std::time::Duration;

use super::room::Load;
use crate::config::{ConfigError, MAX_DURATION, check, check_period};
use crate::time::{Backoff, Jitter};

/// The default room, unless four batches are more.
const DEFAULT_PENDING: usize = 10_000;
const DEFAULT_PENDING_WEIGHT: usize = 64_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) max_size: usize,
    pub(super) max_weight: Option<usize>,
    pub(super) max_delay: Duration,
    pub(super) max_pending: Option<usize>,
    pub(super) max_pending_weight: Option<usize>,
    pub(super) max_retry_time: Option<Duration>,
    pub(super) timeout: Duration,
    /// The timeout grows up to this after slow calls.
    pub(super) max_timeout: Duration,
    pub(super) backoff: Backoff,
}

impl Limits {
    pub(super) fn new(max_size: usize) -> Self {
        Self {
            max_size,
            max_weight: None,
            max_delay: Duration::from_secs(1),
            max_pending: None,
            max_pending_weight: None,
            max_retry_time: None,
            timeout: Duration::from_secs(30),
            max_timeout: Duration::from_mins(6),
            backoff: Backoff::exponential(Duration::from_secs(1))
                .with_max(Duration::from_secs(30))
                .with_jitter(Jitter::Full),
        }
    }

    /// Bounds the memory, unless `max_pending` is set. Four batches may be too many to count.
    pub(super) fn with_default_room(mut self) -> Self {
        if self.max_pending.is_none() {
            let batches = |limit: usize, least| Some(limit.checked_mul(4)?.max(least));
            let weight = self.max_weight.and_then(|limit| batches(limit, DEFAULT_PENDING_WEIGHT));
            self.max_pending = batches(self.max_size, DEFAULT_PENDING);
            self.max_pending_weight = self.max_pending_weight.or(weight);
        }
        self
    }

    pub(super) fn batch(&self) -> Load {
        Load::limit(self.max_size, self.max_weight)
    }

    pub(super) fn room(&self) -> Load {
        Load::limit(self.max_pending.unwrap_or(usize::MAX), self.max_pending_weight)
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (field, limit) in [
            ("max_size", Some(self.max_size)),
            ("max_weight", self.max_weight),
            ("max_pending", self.max_pending),
            ("max_pending_weight", self.max_pending_weight),
        ] {
            check(limit != Some(0), field, 0, "1 or more")?;
        }
        if let Some(weight) = self.max_pending_weight {
            let allowed = "`max_weight` to be set too";
            check(self.max_weight.is_some(), "max_pending_weight", weight, allowed)?;
        }
        let is_bounded = self.max_pending.is_some() || self.max_pending_weight.is_some();
        let allowed = "a smaller size, or `max_pending` or `max_pending_weight` to be set too";
        check(is_bounded, "max_size", self.max_size, allowed)?;

        check_period("max_delay", self.max_delay)?;
        check_period("timeout", self.timeout)?;
        if let Some(time) = self.max_retry_time {
            let allowed = "at most 100 years";
            check(time <= MAX_DURATION, "max_retry_time", format_args!("{time:?}"), allowed)?;
        }
        self.backoff.validate()
    }
}
