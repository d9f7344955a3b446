//! The state of each named group, and the indexes of groups.
//!
//! A group's index rows are a function of its own row, and only [`change_group`](Ledger::change_group) writes either.
//!
//! | state | when | indexed in |
//! | --- | --- | --- |
//! | `Paused` | from a pause until it is resumed | `Blocked` |
//! | `Delayed` | its "not before" time is in the future | `Blocked` |
//! | `Open` | otherwise, if it has jobs | `Eligible`, at each priority that has a ready job |
//! | `Idle` | it has no jobs, but its rate still counts recent attempts | `IdleGroups` |
//!
//! A group with jobs is also in `Busiest`. A group in none of these states has no rows.

use std::time::Duration;

use super::Ledger;
use super::due::MAX_MOVED;
use super::order::burst_window;
use crate::store::counters::{Group, GroupState, Tally, shift};
use crate::store::fields::utf8;
use crate::store::rows::Rows;
use crate::store::table::{Table, number_at};
use crate::store::{GroupQuery, GroupStatus, StoreError};

/// The time under which a paused group is in the `Blocked` table.
const PAUSED: u64 = u64::MAX;

impl<R: Rows> Ledger<'_, R> {
    fn group(&self, name: &str) -> Result<Group, StoreError> {
        let row = self.rows.get(&self.keys.named(Table::Groups, &[], name))?;
        row.map_or_else(|| Ok(Group::default()), |row| Group::decode(&row))
    }

    /// Counts the jobs of a group, or those without one.
    pub(super) fn jobs_of(&self, group: Option<&str>) -> Result<Tally, StoreError> {
        group.map_or(Ok(self.counters.ungrouped()), |name| Ok(self.group(name)?.jobs))
    }

    /// Changes a group, and brings its state, its index rows and the queue's counts of groups up to date.
    pub(super) fn change_group<T>(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Group) -> T,
    ) -> Result<T, StoreError> {
        let old = self.group(name)?;
        let mut new = old.clone();
        let result = change(&mut new);
        self.settle(&mut new);
        if new != old {
            self.save_group(name, &old, &new)?;
        }
        Ok(result)
    }

    /// Derives the state and the turns of a group from its other fields.
    fn settle(&mut self, group: &mut Group) {
        let window = self.info.group_limits.rate_per_group.map_or(0, burst_window);
        let until = group.not_before.saturating_add(window);
        group.state = match group.state {
            GroupState::Paused => GroupState::Paused,
            _ if group.not_before > self.now.wall => GroupState::Delayed,
            _ if group.jobs.total() > 0 => GroupState::Open,
            // The next caller that knows the rate decides.
            _ if group.not_before > 0 && !self.knows_rate => {
                GroupState::Idle { until: group.not_before }
            }
            _ if group.not_before > 0 && until > self.now.wall => GroupState::Idle { until },
            _ => return *group = Group::default(),
        };
        for (turn, ready) in group.turns.iter_mut().zip(group.ready) {
            if ready == 0 || group.state != GroupState::Open {
                *turn = 0;
            } else if *turn == 0 {
                *turn = self.next_number();
            }
        }
    }

    fn save_group(&mut self, name: &str, old: &Group, new: &Group) -> Result<(), StoreError> {
        let (old_keys, new_keys) = (self.index_keys(name, old), self.index_keys(name, new));
        for key in old_keys.iter().filter(|key| !new_keys.contains(key)) {
            self.rows.remove(key)?;
        }
        for key in new_keys.iter().filter(|key| !old_keys.contains(key)) {
            self.put(key, name.as_bytes())?;
        }
        shift(&mut self.counters.groups, old.jobs.total() > 0, new.jobs.total() > 0);
        shift(&mut self.counters.blocked_groups, old.is_blocked(), new.is_blocked());
        shift(&mut self.counters.idle_groups, old.is_idle(), new.is_idle());
        let key = self.keys.named(Table::Groups, &[], name);
        if *new == Group::default() {
            self.rows.remove(&key)
        } else {
            self.put(&key, &new.encode())
        }
    }

    fn index_keys(&self, name: &str, group: &Group) -> Vec<Vec<u8>> {
        let named = |table, number| self.keys.named(table, &[number], name);
        let mut keys = Vec::new();
        if group.jobs.total() > 0 {
            keys.push(named(Table::Busiest, u64::MAX - group.jobs.total()));
        }
        match group.state {
            GroupState::Paused => keys.push(named(Table::Blocked, PAUSED)),
            GroupState::Delayed => keys.push(named(Table::Blocked, group.not_before)),
            GroupState::Idle { until } => keys.push(named(Table::IdleGroups, until)),
            GroupState::Open => {
                for (rank, turn) in (0..).zip(group.turns).filter(|(_, turn)| *turn != 0) {
                    keys.push(
                        self.keys.numbers(Table::Eligible, &[rank, group.jobs.running, turn]),
                    );
                }
            }
        }
        keys
    }

    /// Opens the groups whose "not before" time has come, up to a limit.
    pub(super) fn unblock_groups(&mut self) -> Result<(), StoreError> {
        self.settle_due_groups(Table::Blocked, self.counters.blocked_groups)
    }

    /// Deletes the groups that no longer matter to the caller's rate, up to a limit.
    pub(super) fn delete_idle_groups(&mut self) -> Result<(), StoreError> {
        self.settle_due_groups(Table::IdleGroups, self.counters.idle_groups)
    }

    fn settle_due_groups(&mut self, table: Table, rows: u64) -> Result<(), StoreError> {
        for _ in 0..rows.min(MAX_MOVED as u64) {
            let Some((key, name)) = self.first(table)? else { break };
            if number_at(&key, 0).unwrap_or(0) > self.now.wall {
                break;
            }
            self.change_group(utf8(&name)?, |_| ())?;
        }
        Ok(())
    }

    /// The time until the next "not before" time comes.
    pub(super) fn next_unblocking(&self) -> Result<Option<Duration>, StoreError> {
        let has_blocked = self.counters.blocked_groups > 0;
        let first = if has_blocked { self.first(Table::Blocked)? } else { None };
        let named = first.and_then(|(key, _)| number_at(&key, 0)).filter(|time| *time != PAUSED);
        let ungrouped = Some(self.counters.ungrouped_not_before).filter(|at| *at > self.now.wall);
        let next = named.into_iter().chain(ungrouped).min();
        Ok(next.map(|time| Duration::from_micros(time.saturating_sub(self.now.wall))))
    }

    pub(in crate::store) fn groups(
        &self,
        query: &GroupQuery,
    ) -> Result<Vec<GroupStatus>, StoreError> {
        let (table, from, limit) = match query {
            GroupQuery::Named(name) => return Ok(vec![self.status(name)?]),
            GroupQuery::Busiest(limit) => (Table::Busiest, 0, *limit),
            GroupQuery::Blocked(limit) => (Table::Blocked, self.now.wall + 1, *limit),
        };
        let (prefix, mut after) = (self.keys.table(table), self.keys.numbers(table, &[from]));
        let mut groups = Vec::new();
        while groups.len() < limit {
            let Some((key, name)) = self.rows.next(&prefix, &after)? else { break };
            groups.push(self.status(utf8(&name)?)?);
            after = key;
        }
        Ok(groups)
    }

    fn status(&self, name: &str) -> Result<GroupStatus, StoreError> {
        let group = self.group(name)?;
        let Tally { waiting, running, delayed, dead } = group.jobs;
        let blocked_for = Duration::from_micros(group.not_before.saturating_sub(self.now.wall));
        Ok(GroupStatus {
            name: name.to_owned(),
            waiting,
            running,
            delayed,
            dead,
            is_paused: group.state == GroupState::Paused,
            blocked_for: Some(blocked_for).filter(|time| !time.is_zero()),
        })
    }
}
