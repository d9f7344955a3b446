//! The transitions that depend on time: jobs become due, leases expire, groups are unblocked, and ids are forgotten.

use std::time::Duration;

use super::Ledger;
use crate::store::StoreError;
use crate::store::counters::shift;
use crate::store::entry::{Draft, Place};
use crate::store::fields::{Fields, put_numbers};
use crate::store::rows::Rows;
use crate::store::table::{Keys, Table, number_at};

/// How many jobs of each kind one transaction moves, so that a million due jobs don't hold up a single caller.
pub(super) const MAX_MOVED: usize = 64;

/// Jobs that are due but still in the `Delayed` index, because more came due than one transaction moves.
///
/// These jobs count as waiting. Finding their keys would mean reading them all, so every new job with a key is placed
/// behind them in the index, to preserve per-key order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Backlog {
    /// All jobs up to this time are due, in milliseconds since 1970. It never decreases, even if the wall clock is set
    /// back.
    until: u64,
    /// The number of rows in the index up to that time.
    pub(super) jobs: u64,
}

impl Backlog {
    pub(super) fn load(rows: &impl Rows, keys: Keys) -> Result<Option<Self>, StoreError> {
        let Some(row) = rows.get(&keys.table(Table::Backlog))? else { return Ok(None) };
        let mut fields = Fields(&row);
        Ok(Some(Self { until: fields.number()?, jobs: fields.number()? }))
    }
}

impl<R: Rows> Ledger<'_, R> {
    /// Moves the jobs that are due, up to a limit. The next transactions move the rest.
    pub(super) fn advance(&mut self) -> Result<(), StoreError> {
        self.expire_leases()?;
        self.promote_due_jobs()?;
        self.unblock_groups()?;
        if self.knows_rate {
            self.delete_idle_groups()?;
        }
        self.forget_ids(u64::MAX)
    }

    /// Deletes what the caller's limits don't allow for. Reads and commands never do, since their caller may be an admin
    /// service with default settings.
    pub(super) fn apply_limits(&mut self) -> Result<(), StoreError> {
        if !std::mem::replace(&mut self.knows_rate, true) {
            self.delete_idle_groups()?;
        }
        self.forget_excess_ids()
    }

    pub(super) fn forget_excess_ids(&mut self) -> Result<(), StoreError> {
        if self.counters.remembered > self.info.max_remembered {
            self.forget_ids(self.info.max_remembered)?;
        }
        Ok(())
    }

    fn expire_leases(&mut self) -> Result<(), StoreError> {
        for _ in 0..MAX_MOVED {
            let Some((key, id)) = self.first(Table::Leases)? else { break };
            if !self.lease_left(&key).is_zero() {
                break;
            }
            let (id, mut entry) = self.linked(&id)?;
            if entry.is_removed() {
                self.end_as_cancelled(&id, &mut entry)?;
            } else if entry.has_pending_cancellation() {
                self.end_or_compensate(&id, &mut entry)?;
            } else if entry.marks.successor.pushed == 0 {
                // If it has a successor, an older release stored that, and promised this job another attempt.
                self.make_ready(&id, &mut entry)?;
            } else {
                self.requeue(&id, &mut entry, None)?;
            }
        }
        Ok(())
    }

    /// The time until the lease with this key expires.
    fn lease_left(&self, key: &[u8]) -> Duration {
        if number_at(key, 0).unwrap_or(0) < self.now.session {
            return Duration::ZERO;
        }
        Duration::from_nanos(number_at(key, 1).unwrap_or(0).saturating_sub(self.now.monotonic))
    }

    fn promote_due_jobs(&mut self) -> Result<(), StoreError> {
        let mut moved = 0;
        while let Some((key, id)) = self.first(Table::Delayed)? {
            if number_at(&key, 0).unwrap_or(0) > self.due_by() {
                break;
            }
            if moved == MAX_MOVED {
                return self.extend_backlog();
            }
            moved += 1;
            let (id, mut entry) = self.linked(&id)?;
            self.make_due(&id, &mut entry)?;
        }
        self.backlog = None;
        Ok(())
    }

    /// Counts the jobs that have come due since the last transaction. This only reads, and reads each row once.
    fn extend_backlog(&mut self) -> Result<(), StoreError> {
        let table = self.keys.table(Table::Delayed);
        let (mut after, mut jobs) = match self.backlog {
            Some(Backlog { until, jobs }) => {
                (self.keys.numbers(Table::Delayed, &[until, u64::MAX]), jobs)
            }
            None => (table.clone(), 0),
        };
        let until = self.due_by();
        while let Some((key, _)) = self.rows.next(&table, &after)? {
            if number_at(&key, 0).unwrap_or(0) > until {
                break;
            }
            (after, jobs) = (key, jobs + 1);
        }
        self.backlog = Some(Backlog { until, jobs });
        Ok(())
    }

    fn forget_ids(&mut self, max_remembered: u64) -> Result<(), StoreError> {
        for _ in 0..MAX_MOVED {
            let Some((key, id)) = self.first(Table::Remembered)? else { break };
            let has_expired = number_at(&key, 0).unwrap_or(0) <= self.now.millis();
            if !has_expired && self.counters.remembered <= max_remembered {
                break;
            }
            let (id, mut entry) = self.linked(&id)?;
            self.delete(&id, &mut entry)?;
        }
        Ok(())
    }

    /// The time up to which delayed jobs are due.
    pub(super) fn due_by(&self) -> u64 {
        self.now.millis().max(self.backlog.map_or(0, |backlog| backlog.until))
    }

    /// Updates the size of the backlog for a job that changes its state.
    pub(super) fn recount_backlog(&mut self, from: Place, to: Place) {
        let Some(Backlog { until, jobs }) = &mut self.backlog else { return };
        let is_inside = |place| matches!(place, Place::Delayed { due } if due <= *until);
        shift(jobs, is_inside(from), is_inside(to));
    }

    pub(super) fn save_backlog(&mut self) -> Result<(), StoreError> {
        let backlog = self.backlog.filter(|backlog| backlog.jobs > 0);
        if backlog == self.stored_backlog {
            return Ok(());
        }
        let key = self.keys.table(Table::Backlog);
        let Some(Backlog { until, jobs }) = backlog else { return self.rows.remove(&key) };
        let mut row = Vec::new();
        put_numbers(&mut row, &[until, jobs]);
        self.put(&key, &row)
    }

    /// The time under which a new job goes into the `Delayed` index, or `None` if it can be enqueued now.
    pub(super) fn delayed_until(&self, job: &Draft<'_>) -> Result<Option<u64>, StoreError> {
        let due = job.due.div_ceil(1_000);
        if job.due > self.now.wall {
            return Ok(Some(due));
        }
        if job.key.is_none() || self.counters.jobs.delayed == 0 {
            return Ok(None);
        }
        let due = due.max(self.due_by());
        // The new job must not overtake a job that is due at the same time or earlier and may have the same key.
        Ok(self.first_due()?.filter(|first| *first <= due).map(|_| due))
    }

    /// The time until a job can be taken, a job is due, a group may run again or a lease expires.
    pub(super) fn next_due(&self) -> Result<Option<Duration>, StoreError> {
        let lease = || Ok(self.first(Table::Leases)?.map(|(key, _)| self.lease_left(&key)));
        if !self.may_start_jobs() {
            // A resumption or a free slot wakes the workers.
            return lease();
        }
        if self.next_job([Some(0); 3])?.is_some() {
            return Ok(Some(Duration::ZERO));
        }
        let due = self.first_due()?;
        let due = due.map(|due| Duration::from_millis(due.saturating_sub(self.due_by())));
        Ok([due, self.next_unblocking()?, lease()?].into_iter().flatten().min())
    }

    pub(super) fn first_due(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.first(Table::Delayed)?.and_then(|(key, _)| number_at(&key, 0)))
    }
}
