//! Operator actions: retry, remove, cancel and pause.

use std::mem::replace;
use std::time::Duration;

use super::Ledger;
use crate::store::counters::GroupState;
use crate::store::entry::{Entry, Place};
use crate::store::now::micros;
use crate::store::rows::Rows;
use crate::store::{Command, Condition, DelayReason, JobState, StoreError};

/// A longer delay of a group is shortened to this, so that it can't be mistaken for a pause.
const MAX_GROUP_DELAY: Duration = Duration::from_hours(36_525 * 24);

impl<R: Rows> Ledger<'_, R> {
    pub(in crate::store) fn retry(&mut self, ids: &[String]) -> Result<usize, StoreError> {
        self.for_each(ids, Self::retry_job)
    }

    pub(in crate::store) fn remove(&mut self, ids: &[String]) -> Result<usize, StoreError> {
        self.for_each(ids, Self::remove_job)
    }

    pub(in crate::store) fn control(&mut self, command: &Command) -> Result<usize, StoreError> {
        let now = self.now.wall;
        let has_changed = match command {
            Command::Cancel(ids) => return self.for_each(ids, Self::cancel_job),
            Command::Restart(ids) => return self.for_each(ids, Self::restart_job),
            Command::Displace(ids) => return self.for_each(ids, Self::displace_job),
            Command::RemoveDead(ids) => return self.for_each(ids, Self::remove_dead_job),
            Command::RunNow(ids, reason) => {
                return self.for_each(ids, |ledger, id, entry| ledger.run_now(id, entry, *reason));
            }
            Command::CancelIf(ids, only) => return self.for_each_if(ids, *only, Self::cancel_job),
            Command::RemoveIf(ids, only) => return self.for_each_if(ids, *only, Self::remove_job),
            Command::Pause => !replace(&mut self.counters.is_paused, true),
            Command::Resume => {
                let was_paused = replace(&mut self.counters.is_paused, false);
                if was_paused {
                    self.wake_workers();
                }
                was_paused
            }
            Command::PauseGroup(name) => self.change_group(name, |group| {
                replace(&mut group.state, GroupState::Paused) != GroupState::Paused
            })?,
            Command::DelayGroup(name, delay) => self.change_group(name, |group| {
                let time = now.saturating_add(micros(MAX_GROUP_DELAY.min(*delay)));
                let is_later = time > group.not_before;
                group.not_before = group.not_before.max(time);
                is_later
            })?,
            Command::ResumeGroup(name) if name.is_empty() => {
                let was_delayed = self.counters.ungrouped_not_before > now;
                if was_delayed {
                    self.counters.ungrouped_not_before = now;
                    self.wake_workers();
                }
                was_delayed
            }
            // If the group has ready jobs, it gets a turn, which wakes the workers.
            Command::ResumeGroup(name) => self.change_group(name, |group| {
                let was_paused = replace(&mut group.state, GroupState::Open) == GroupState::Paused;
                let was_delayed = group.not_before > now;
                group.not_before = group.not_before.min(now);
                was_paused || was_delayed
            })?,
        };
        Ok(has_changed.into())
    }

    /// Calls `apply` for each job, which returns whether the job counts as changed.
    fn for_each(
        &mut self,
        ids: &[String],
        apply: impl Fn(&mut Self, &str, Entry) -> Result<bool, StoreError>,
    ) -> Result<usize, StoreError> {
        let mut changed = 0;
        for id in ids {
            if let Some(entry) = self.entry(id)? {
                changed += usize::from(apply(self, id, entry)?);
            }
        }
        Ok(changed)
    }

    fn for_each_if(
        &mut self,
        ids: &[String],
        condition: Condition,
        apply: fn(&mut Self, &str, Entry) -> Result<bool, StoreError>,
    ) -> Result<usize, StoreError> {
        self.for_each(ids, |ledger, id, entry| {
            let state = ledger.state(&entry);
            let reason = entry.delay_reason().filter(|_| state == JobState::Delayed);
            let is_met = state == condition.state
                && condition.delay_reason.is_none_or(|wanted| reason == Some(wanted));
            Ok(is_met && apply(ledger, id, entry)?)
        })
    }

    fn retry_job(&mut self, id: &str, mut entry: Entry) -> Result<bool, StoreError> {
        let is_dead = matches!(entry.place, Place::Dead { .. });
        if is_dead {
            entry.attempts = 0;
            entry.marks.current.is_displaced = false;
            self.enqueue(id, &mut entry)?;
        }
        Ok(is_dead)
    }

    fn restart_job(&mut self, id: &str, mut entry: Entry) -> Result<bool, StoreError> {
        if matches!(entry.place, Place::Dead { .. }) {
            self.delete_steps(&mut entry)?;
            entry.progress = None;
        }
        self.retry_job(id, entry)
    }

    fn remove_job(&mut self, id: &str, mut entry: Entry) -> Result<bool, StoreError> {
        if entry.place.has_ended() || (entry.is_removed() && !entry.has_successor) {
            return Ok(false);
        }
        self.delete_successor(&mut entry)?;
        if !entry.place.is_running() {
            self.end_as_cancelled(id, &mut entry)?;
            return Ok(true);
        }
        // The job's worker hasn't been notified yet, so the job keeps its key and its slot for now.
        if !entry.is_removed() {
            entry.mark_removed();
        }
        self.save(id, &entry)?;
        Ok(true)
    }

    fn remove_dead_job(&mut self, id: &str, entry: Entry) -> Result<bool, StoreError> {
        Ok(matches!(entry.place, Place::Dead { .. }) && self.remove_job(id, entry)?)
    }

    fn cancel_job(&mut self, id: &str, mut entry: Entry) -> Result<bool, StoreError> {
        if entry.place.has_ended() || entry.is_removed() {
            return self.remove_job(id, entry);
        }
        self.delete_successor(&mut entry)?;
        entry.marks.compensates |= self.info.compensates;
        let was_marked = replace(&mut entry.is_cancelling, true);
        if was_marked || entry.place.is_running() {
            self.save(id, &entry)?;
        } else {
            self.end_or_compensate(id, &mut entry)?;
        }
        Ok(!was_marked)
    }

    fn displace_job(&mut self, id: &str, mut entry: Entry) -> Result<bool, StoreError> {
        entry.marks.current.is_displaced = true;
        Ok(!entry.is_cancelling && self.run_now(id, entry, Some(DelayReason::AwaitingRetry))?)
    }

    fn run_now(
        &mut self,
        id: &str,
        mut entry: Entry,
        only: Option<DelayReason>,
    ) -> Result<bool, StoreError> {
        let reason = entry.delay_reason();
        if self.state(&entry) != JobState::Delayed || (only.is_some() && only != reason) {
            return Ok(false);
        }
        let sleeps = reason.map_or(entry.steps > 0, |reason| reason == DelayReason::Sleeping);
        entry.marks.current.is_woken |= sleeps;
        if self.backlog.is_some() && entry.order == 0 && entry.key.is_some() {
            // Like a new job, it must not overtake due jobs that may have the same key.
            self.move_to(id, &mut entry, Place::Delayed { due: self.due_by() })?;
        } else {
            self.make_due(id, &mut entry)?;
        }
        Ok(true)
    }
}
