//! Decides whether a task that has exited is restarted.

use std::error::Error;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::report::NextStep;
use super::restart::Limit;
use crate::contain::{contain, discard};
use crate::executor::error::EndReason;
use crate::retryable::verdict::verdicts;

/// The minimum delay once a task has had more excused errors than its limit allows restarts.
const MIN_OUTAGE_DELAY: Duration = Duration::from_secs(1);

/// The shortest run that ends an outage, however low `healthy_after` is.
pub(super) const MIN_RECOVERY: Duration = Duration::from_mins(1);

/// The recent exits of one task.
pub(super) struct Exits {
    /// `None` if restarts are unlimited.
    limit: Option<Limit>,
    /// The restarts within the limit's period that count towards it.
    counted: Vec<Instant>,
    /// The errors since `last_healthy` that didn't count.
    excused: usize,
    /// When the task was started, or when its last healthy run ended.
    last_healthy: Instant,
}

impl Exits {
    pub(super) const fn new(limit: Option<Limit>, now: Instant) -> Self {
        Self { limit, counted: Vec::new(), excused: 0, last_healthy: now }
    }

    /// Records that a healthy run has ended `now`.
    pub(super) const fn mark_healthy(&mut self, now: Instant) {
        self.last_healthy = now;
        self.excused = 0;
    }

    /// Records an exit, and returns what follows it. `backoff` returns the next delay.
    pub(super) fn next_step(
        &mut self,
        reason: &EndReason,
        now: Instant,
        backoff: impl FnOnce() -> Duration,
    ) -> NextStep {
        let Some(limit) = self.limit else { return NextStep::Restart(backoff()) };

        if now - self.last_healthy < limit.max_outage && may_be_outage(reason) {
            self.excused += 1;
            let min = if self.excused > limit.max { MIN_OUTAGE_DELAY } else { Duration::ZERO };
            return NextStep::Restart(backoff().max(min));
        }

        self.counted.retain(|earlier| now - *earlier <= limit.within);
        if self.counted.len() >= limit.max {
            return NextStep::GiveUp;
        }
        self.counted.push(now);
        NextStep::Restart(backoff())
    }

    /// Returns the number of restarts that have led up to now.
    pub(super) fn restarts(&self) -> usize {
        self.excused + self.counted.len()
    }
}

/// Returns whether the task has returned an error that may pass without a new process.
fn may_be_outage(reason: &EndReason) -> bool {
    let EndReason::Failed(error) = reason else { return false };
    // `Error::source` is user code.
    contain(|| !is_permanent(&**error)).map_err(discard).unwrap_or(false)
}

fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    verdicts(error).any(|verdict| verdict.is_give_up || verdict.is_misconfigured)
}
