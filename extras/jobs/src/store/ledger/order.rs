//! Which job is taken next, as [`GroupLimits`](crate::store::GroupLimits) specifies it.
//!
//! The `Eligible` table sorts the groups of each priority by running jobs and turn. If its first group is at the cap, all
//! are, so caps need no state and may differ from call to call. The jobs without a group have no row there.
//! They are compared with the first row instead.

use std::time::Duration;

use super::Ledger;
use crate::store::entry::Entry;
use crate::store::fields::{Fields, PRIORITIES, rank, utf8};
use crate::store::now::micros;
use crate::store::rows::Rows;
use crate::store::table::{Table, last_number, number_at};
use crate::store::{GroupRate, Priority, StoreError};

/// The first ready job of a group at one priority.
pub(super) struct Head {
    pub(super) id: Vec<u8>,
    /// How long it has been ready.
    pub(super) waited: Duration,
    turn: u64,
    /// Whether it was chosen over the next job of a higher priority.
    pub(super) overtakes: bool,
}

impl<R: Rows> Ledger<'_, R> {
    /// Whether the queue is neither paused nor at its cap.
    pub(super) fn may_start_jobs(&self) -> bool {
        !self.counters.is_paused
            && is_below(self.counters.jobs.running, self.info.group_limits.max_running)
    }

    /// Whether the caps allow one more running job in this group.
    pub(super) fn has_free_slot(&self, group: Option<&str>) -> Result<bool, StoreError> {
        let limits = &self.info.group_limits;
        Ok(is_below(self.counters.jobs.running, limits.max_running)
            && is_below(self.jobs_of(group)?.running, limits.max_running_per_group))
    }

    /// The job that is taken next, if the queue [may start jobs](Self::may_start_jobs). `quotas` is what is left of the
    /// [quota](crate::store::QueueInfo::overdue_quota) of each priority.
    pub(super) fn next_job(&self, quotas: [Option<u64>; 3]) -> Result<Option<Head>, StoreError> {
        let mut winner: Option<(u64, Head)> = None;
        for priority in PRIORITIES {
            let Some(head) = self.next_job_at(priority)? else { continue };
            let served = self.counters.served[rank(priority)];
            let may_overtake = head.waited >= self.info.group_limits.max_priority_wait
                && quotas[rank(priority)] != Some(0);
            if winner.as_ref().is_none_or(|(higher, _)| may_overtake && served < *higher) {
                winner = Some((served, Head { overtakes: winner.is_some(), ..head }));
            }
        }
        Ok(winner.map(|(_, head)| head))
    }

    /// The longest time for which the next job of a priority has been ready.
    pub(super) fn longest_wait(&self) -> Result<Option<Duration>, StoreError> {
        let mut longest = None;
        for priority in PRIORITIES {
            longest = longest.max(self.next_job_at(priority)?.map(|head| head.waited));
        }
        Ok(longest)
    }

    fn next_job_at(&self, priority: Priority) -> Result<Option<Head>, StoreError> {
        if priority != Priority::Normal && self.counters.prioritized == 0 {
            return Ok(None);
        }
        let cap = self.info.group_limits.max_running_per_group;
        let running = self.counters.ungrouped().running;
        let is_eligible =
            is_below(running, cap) && self.counters.ungrouped_not_before <= self.now.wall;
        let ungrouped = if is_eligible { self.head(None, priority)? } else { None };
        if self.counters.groups == 0 {
            return Ok(ungrouped);
        }
        let eligible = self.keys.numbers(Table::Eligible, &[rank(priority) as u64]);
        let Some((key, name)) = self.first_with(&eligible)? else { return Ok(ungrouped) };
        let first = (number_at(&key, 1).unwrap_or(0), number_at(&key, 2).unwrap_or(0));
        // The jobs without a group went behind the others when they were served, or when their head became ready.
        let served = self.counters.ungrouped_turns[rank(priority)];
        let is_ahead =
            ungrouped.as_ref().is_some_and(|head| (running, served.max(head.turn)) < first);
        if is_ahead || !is_below(first.0, cap) {
            return Ok(ungrouped);
        }
        self.head(Some(utf8(&name)?), priority)
    }

    fn head(&self, group: Option<&str>, priority: Priority) -> Result<Option<Head>, StoreError> {
        let Some((key, row)) = self.first_with(&self.ready_prefix(group, priority))? else {
            return Ok(None);
        };
        let mut fields = Fields(&row);
        let waited = self.now.since(fields.number()?);
        let turn = last_number(&key).unwrap_or(0);
        Ok(Some(Head { id: fields.0.to_vec(), waited, turn, overtakes: false }))
    }

    /// Sends the priority and the group of a job that was taken behind the others, and charges the group's rate.
    pub(super) fn record_service(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let priority = rank(entry.priority);
        self.counters.served[priority] = entry.fence;
        let (rate, now) = (self.info.group_limits.rate_per_group, self.now.wall);
        let charge = |not_before: &mut u64| {
            if let Some(rate) = rate {
                let start = (*not_before).max(now.saturating_sub(burst_window(rate)));
                *not_before = start.saturating_add(micros(rate.interval));
            }
        };
        if let Some(name) = &entry.group {
            return self.change_group(name, |group| {
                group.turns[priority] = 0;
                charge(&mut group.not_before);
            });
        }
        charge(&mut self.counters.ungrouped_not_before);
        // A new number wakes other workers, so don't issue one if there is nobody to take turns with.
        if self.counters.groups > 0 {
            self.counters.ungrouped_turns[priority] = self.next_number();
        }
        Ok(())
    }
}

/// For how many microseconds a "not before" time that has passed still limits a burst.
pub(super) fn burst_window(rate: GroupRate) -> u64 {
    micros(rate.interval).saturating_mul(rate.burst.saturating_sub(1).into())
}

fn is_below(running: u64, cap: Option<u64>) -> bool {
    cap.is_none_or(|cap| running < cap)
}
