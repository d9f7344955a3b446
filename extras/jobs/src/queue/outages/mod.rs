//! Tracks the outages of a queue's groups, in the memory of this instance.
//!
//! Stores know nothing of outages. If `wait_out_outages` paused a group in the store, one instance
//! with a broken network would stall the others. Instead, an instance that only fails lets the
//! others take first. A large backlog's retries are spread over time, because a take that skips
//! groups would need a migration.
//!
//! The setting is off by default, since a job that always fails in an idle group looks like an
//! outage.

mod recent;
mod rules;

use std::sync::Mutex;
use std::time::Duration;

use mtaio::__private::{LogLimit, truncate};
use mtaio_runtime::{Instant, Runtime};

use self::recent::Recent;
use self::rules::Health;
use crate::format::history::MAX_ERROR_LENGTH;
use crate::log;
use crate::store::QueueInfo;
use crate::sync::lock;

/// The least number of groups that are remembered. A forgotten group counts as being down.
const MIN_GROUPS: usize = 10_000;

/// An outage fails every job, so its warnings are at least this far apart.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// After this many excused errors without a success in any group, the fault may be this instance's.
const ERRORS_TO_HESITATE: u32 = 3;

/// It is long enough for another instance to take a job first.
const HESITATION: Duration = Duration::from_millis(50);

/// The jobs without a group form the group with the empty name.
pub(crate) struct Outages(Mutex<State>);

struct State {
    groups: Recent<Group>,
    /// How many errors were excused since the last success in any group.
    excused: u32,
    log: LogLimit,
}

#[derive(Default)]
struct Group {
    health: Health,
    /// The latest error since the last success, other than a rejection.
    cause: Option<String>,
}

/// An error that a handler has returned.
pub(crate) struct HandlerError<'a> {
    pub(crate) text: &'a str,
    /// Whether a breaker or a limiter has rejected the call.
    pub(crate) is_rejection: bool,
    pub(crate) job_age: Duration,
}

/// An error that is blamed on an outage, and uses no attempt.
pub(crate) struct Excuse {
    pub(crate) delay: Duration,
    /// The error. A rejection also names the failure that has led to it.
    pub(crate) reason: String,
}

impl Outages {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            groups: Recent::new(MIN_GROUPS),
            excused: 0,
            log: LogLimit::new(LOG_INTERVAL),
        }))
    }

    /// Returns how long this instance leaves a job that has just become ready to the others. An
    /// instance whose jobs fail at once is always idle, so it would otherwise win many of them.
    pub(crate) fn hesitation(&self) -> Duration {
        if lock(&self.0).excused >= ERRORS_TO_HESITATE { HESITATION } else { Duration::ZERO }
    }

    pub(crate) fn record_success(&self, group: &str) {
        let mut state = lock(&self.0);
        state.excused = 0;
        state.groups.update(group, |group| {
            group.health.record_success();
            group.cause = None;
        });
    }

    /// Returns `None` if the error uses an attempt.
    pub(crate) fn record_error(
        &self,
        info: &QueueInfo,
        group: &str,
        error: &HandlerError<'_>,
    ) -> Option<Excuse> {
        let now = info.rt.now();
        let chance = info.rt.entropy() as f64 / u64::MAX as f64;

        let mut state = lock(&self.0);
        let excuse = state.groups.update(group, |group| group.record_error(error, now, chance))?;
        state.excused = state.excused.saturating_add(1);
        if state.log.admits(now) {
            drop(state);
            log::outage(info.name(), group, &excuse.reason);
        }
        Some(excuse)
    }
}

impl Group {
    fn record_error(
        &mut self,
        error: &HandlerError<'_>,
        now: Instant,
        chance: f64,
    ) -> Option<Excuse> {
        let &HandlerError { text, is_rejection, job_age } = error;
        if !is_rejection {
            self.cause = Some(truncate(text.to_owned(), MAX_ERROR_LENGTH));
        }
        if self.health.uses_attempt(is_rejection) {
            return None;
        }

        let reason = match &self.cause {
            Some(cause) if is_rejection => format!("{text}; the group's last failure: {cause}"),
            _ => text.to_owned(),
        };
        Some(Excuse { delay: self.health.next_delay(now - Instant::ZERO, job_age, chance), reason })
    }
}
