//! The settings of a queue, and their validation.

use std::time::Duration;

use mtaio::ConfigError;
use mtaio::limit::Rate;
use mtaio::time::{Backoff, Jitter};

use crate::store::{GroupLimits, GroupRate};
use crate::validate::check_not_zero;

const HOUR: Duration = Duration::from_hours(1);

/// Out of any queue's reach, and still exact in the arithmetic of every store.
const NO_LIMIT: u64 = 1_000_000_000_000;

/// The setters of [`JobQueueBuilder`](crate::JobQueueBuilder) document the fields.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) max_attempts: u32,
    pub(crate) backoff: Backoff,
    pub(crate) lease: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) max_age: Option<Duration>,
    pub(crate) expire_after: Option<Duration>,
    pub(crate) max_retry_after: Duration,
    pub(crate) snooze_when_rejected: bool,
    pub(crate) waits_out_outages: bool,
    pub(crate) cancel_grace: Duration,
    pub(crate) ignores_unknown_fields: bool,
    /// Whether there is an `on_cancel` handler. A kind only gets it when its workers start.
    pub(crate) has_on_cancel: bool,
    pub(crate) max_jobs: u64,
    /// `None` unless it was set: see [`Self::dead_limit`].
    pub(crate) max_dead: Option<u64>,
    pub(crate) remove_dead_after: Option<Duration>,
    pub(crate) remove_dead_above: Option<u64>,
    pub(crate) max_size: usize,
    pub(crate) max_remembered: u64,
    pub(crate) remember: Duration,
    pub(crate) max_result_size: usize,
    pub(crate) max_result_bytes: u64,
    pub(crate) max_steps: usize,
    pub(crate) max_step_bytes: usize,
    /// Without the rate, which is made from the next two fields.
    pub(crate) groups: GroupLimits,
    pub(crate) rate_per_group: Option<Rate>,
    pub(crate) burst_per_group: u32,
    /// Whether the queue is one of the many of a [`Jobs`](crate::Jobs).
    pub(crate) is_kind: bool,
}

impl Default for Settings {
    fn default() -> Self {
        let backoff = Backoff::exponential(Duration::from_secs(1)).with_max(HOUR);
        Self {
            max_attempts: 20,
            backoff: backoff.with_jitter(Jitter::Equal),
            lease: Duration::from_secs(30),
            timeout: None,
            max_age: None,
            expire_after: None,
            max_retry_after: HOUR,
            snooze_when_rejected: false,
            waits_out_outages: false,
            cancel_grace: Duration::from_secs(5),
            ignores_unknown_fields: false,
            has_on_cancel: false,
            max_jobs: 1_000_000,
            max_dead: None,
            remove_dead_after: None,
            remove_dead_above: None,
            max_size: 256 << 10,
            max_remembered: 1_000_000,
            remember: 24 * HOUR,
            max_result_size: 64 << 10,
            max_result_bytes: 64 << 20,
            max_steps: 1_000,
            max_step_bytes: 1 << 20,
            groups: GroupLimits::default(),
            rate_per_group: None,
            burst_per_group: 1,
            is_kind: false,
        }
    }
}

impl Settings {
    /// Checks that each setting is in its range.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.backoff.validate()?;
        let counts = [
            ("max_attempts", Some(self.max_attempts.into())),
            ("max_jobs", Some(self.max_jobs)),
            ("max_dead", self.max_dead),
            ("max_size", Some(self.max_size as u64)),
            ("max_result_size", Some(self.max_result_size as u64)),
            ("max_steps", Some(self.max_steps as u64)),
            ("max_step_bytes", Some(self.max_step_bytes as u64)),
        ];
        for (field, count) in counts.into_iter().chain(self.caps()) {
            if count == Some(0) {
                return Err(ConfigError::new(field, "0", "1 or more"));
            }
        }
        // The first error of an outage uses an attempt.
        if self.waits_out_outages && self.max_attempts == 1 {
            return Err(ConfigError::new("max_attempts", "1", "2 or more with `wait_out_outages`"));
        }
        if !(Duration::from_secs(1)..=HOUR).contains(&self.lease) {
            return Err(ConfigError::new("lease", format!("{:?}", self.lease), "1 s to 1 h"));
        }
        check_not_zero("timeout", self.timeout)?;
        check_not_zero("max_age", self.max_age)?;
        check_not_zero("expire_after", self.expire_after)?;
        if self.max_result_bytes < self.max_result_size as u64 {
            let value = self.max_result_bytes.to_string();
            return Err(ConfigError::new("max_result_bytes", value, "`max_result_size` or more"));
        }
        self.validate_retention()?;
        self.validate_rate()
    }

    fn validate_retention(&self) -> Result<(), ConfigError> {
        check_not_zero("remove_dead_after", self.remove_dead_after)?;
        match self.remove_dead_above.zip(self.max_dead) {
            // The queue would stay full.
            Some((kept, max_dead)) if kept >= max_dead => {
                Err(ConfigError::new("remove_dead_above", kept.to_string(), "less than `max_dead`"))
            }
            _ => Ok(()),
        }
    }

    fn validate_rate(&self) -> Result<(), ConfigError> {
        let burst = |range| {
            Err(ConfigError::new("burst_per_group", self.burst_per_group.to_string(), range))
        };
        match self.rate_per_group {
            None if self.burst_per_group != 1 => burst("1 without `rate_per_group`"),
            Some(_) if !(1..=1_000_000).contains(&self.burst_per_group) => burst("1 to 1000000"),
            Some(rate) if !(Duration::from_micros(1)..=24 * HOUR).contains(&rate.period()) => {
                Err(ConfigError::new("rate_per_group", rate.to_string(), "1/d to 1000000/s"))
            }
            _ => Ok(()),
        }
    }

    const fn caps(&self) -> [(&'static str, Option<u64>); 4] {
        [
            ("max_running", self.groups.max_running),
            ("max_running_per_group", self.groups.max_running_per_group),
            ("max_jobs_per_group", self.groups.max_jobs_per_group),
            ("max_dead_per_group", self.groups.max_dead_per_group),
        ]
    }

    pub(crate) const fn removes_dead(&self) -> bool {
        self.remove_dead_after.is_some() || self.remove_dead_above.is_some()
    }

    /// The number of dead jobs at which pushes are rejected.
    pub(crate) fn dead_limit(&self) -> u64 {
        self.max_dead.unwrap_or(if self.removes_dead() { NO_LIMIT } else { 1_000_000 })
    }

    pub(crate) fn group_limits(&self) -> GroupLimits {
        let rate = |rate: Rate| GroupRate { interval: rate.period(), burst: self.burst_per_group };
        GroupLimits { rate_per_group: self.rate_per_group.map(rate), ..self.groups }
    }
}
