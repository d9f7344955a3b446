//! Decides whether a keeper delays a call, to gather the outcomes of the jobs that it has just started.
//!
//! Jobs that start together end one by one. If they are quicker than a call to the store, calling at the first outcome
//! splits every batch in two, and the store's cost is mostly per call.
//!
//! A keeper only waits during a backlog, and only until its oldest running job has lasted as long as a call. Waiting
//! for slow jobs gains nothing, and may last much longer than intended, since tokio rounds timers up to a millisecond.
//! So the time that such waits waste is a *debt*, and a keeper with too much debt doesn't wait.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::renewal::Leases;
use crate::queue::Attempts;

/// The longest wait, however slow the store is.
const MAX_WAIT: Duration = Duration::from_millis(25);

/// A call for this many jobs doesn't wait for more.
const GOOD_BATCH: usize = 16;

/// How many idle workers may wait for each running job.
const MAX_IDLE_PER_JOB: usize = 4;

/// Debt expires this many times slower than time passes, so waits waste about 3% of the time at most.
const EXPIRY_DIVISOR: u32 = 32;

/// How many waits in a row may time out before the debt stops further ones.
const MAX_TIMEOUTS: u32 = 2;

/// How late a timer may fire. Any further delay means that the process was stalled, which is no fault of the wait.
const TIMER_SLACK: Duration = Duration::from_millis(2);

pub(super) struct Linger {
    /// How long a job may run and still be waited for. It is zero unless the last take left a backlog.
    patience: Duration,
    /// How long the last take lasted.
    take_time: Duration,
    wait: Option<Wait>,
    /// The time lost to waits that timed out, less the time saved by the others.
    debt: Duration,
    debt_updated_at: Instant,
}

#[derive(Clone, Copy)]
struct Wait {
    began_at: Instant,
    deadline: Instant,
}

impl Linger {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            patience: Duration::ZERO,
            take_time: Duration::MAX,
            wait: None,
            debt: Duration::ZERO,
            debt_updated_at: now,
        }
    }

    /// Records a take, which has just returned.
    pub(super) fn took(&mut self, sent_at: Instant, now: Instant, has_backlog: bool) {
        // One slow take says little about the next, which is the one that a wait saves.
        let take_time = now - sent_at;
        let expected = take_time.min(self.take_time);
        self.take_time = take_time;
        self.patience = if has_backlog { expected.min(MAX_WAIT) } else { Duration::ZERO };

        self.debt = self.debt.saturating_sub((now - self.debt_updated_at) / EXPIRY_DIVISOR);
        self.debt_updated_at = now;
    }

    /// Returns how long the next take should last, or zero without a backlog.
    pub(super) const fn call_time(&self) -> Duration {
        self.patience
    }

    /// Returns until when to delay a call for `limit` jobs, or `None` to make it now. Ask again after each outcome.
    pub(super) fn delay(
        &mut self,
        limit: usize,
        running: &Leases,
        now: Instant,
    ) -> Option<Instant> {
        let deadline = self.deadline(limit, running).filter(|deadline| now < *deadline);
        if let Some(deadline) = deadline {
            self.wait.get_or_insert(Wait { began_at: now, deadline });
        } else if let Some(wait) = self.wait.take() {
            self.account_for(wait, now);
        }
        deadline
    }

    fn deadline(&self, limit: usize, running: &Leases) -> Option<Instant> {
        let is_worthwhile = self.debt < self.patience * MAX_TIMEOUTS
            && limit < GOOD_BATCH
            && limit <= MAX_IDLE_PER_JOB * running.len();
        if !is_worthwhile {
            return None;
        }
        Some(running.oldest_start()?.saturating_add(self.patience))
    }

    fn account_for(&mut self, wait: Wait, now: Instant) {
        if now < wait.deadline {
            // The wait has saved a call, which would have taken about this much longer.
            self.debt = self.debt.saturating_sub(wait.deadline - now);
        } else {
            self.debt += now.min(wait.deadline.saturating_add(TIMER_SLACK)) - wait.began_at;
        }
    }
}
