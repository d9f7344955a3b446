//! The rows that describe a queue and its groups. Any change here is a format change: see
//! `docs/internals/formats.md`.

use super::StoreError;
use super::entry::Place;
use super::fields::{Fields, put_numbers, unknown};

/// Updates a count of things that have a property, after one of them has changed.
pub(super) fn shift(count: &mut u64, had_it: bool, has_it: bool) {
    *count = (*count + u64::from(has_it)).saturating_sub(u64::from(had_it));
}

/// How many jobs are in each state, without those that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) waiting: u64,
    pub(super) running: u64,
    pub(super) delayed: u64,
    pub(super) dead: u64,
}

impl Tally {
    /// The number of jobs that are not dead.
    pub(super) const fn pending(self) -> u64 {
        self.waiting + self.running + self.delayed
    }

    pub(super) const fn total(self) -> u64 {
        self.pending() + self.dead
    }

    /// Counts a job that changes its state.
    pub(super) fn shift(&mut self, from: Place, to: Place) {
        if let Some(count) = self.count_of(from) {
            *count = count.saturating_sub(1);
        }
        if let Some(count) = self.count_of(to) {
            *count += 1;
        }
    }

    const fn count_of(&mut self, place: Place) -> Option<&mut u64> {
        match place {
            Place::Ready { .. } | Place::InLine => Some(&mut self.waiting),
            Place::Running { .. } => Some(&mut self.running),
            Place::Delayed { .. } => Some(&mut self.delayed),
            Place::Dead { .. } => Some(&mut self.dead),
            Place::Absent | Place::Ended { .. } => None,
        }
    }

    fn encode(self, bytes: &mut Vec<u8>) {
        put_numbers(bytes, &[self.waiting, self.running, self.delayed, self.dead]);
    }

    fn decode(fields: &mut Fields<'_>) -> Result<Self, StoreError> {
        let [waiting, running, delayed, dead] = fields.numbers()?;
        Ok(Self { waiting, running, delayed, dead })
    }
}

/// A queue's counters, in the order in which they are stored.
///
/// In a file of format 1, the fields after `remembered` may be missing or stale. They are then zero,
/// or do no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    /// The last sequence number issued. Pushes, per-key queue positions, turns and dead jobs share this sequence. It is also
    /// the version of the queue, so issuing a number wakes the workers.
    pub(super) last: u64,
    /// The last fencing token.
    pub(super) fence: u64,
    pub(super) jobs: Tally,
    pub(super) remembered: u64,
    pub(super) is_paused: bool,
    /// The last [exact](super::entry::PushTime::exact) push time.
    pub(super) last_push: u64,
    pub(super) result_bytes: u64,
    /// How many ready jobs have another priority than the default.
    pub(super) prioritized: u64,
    /// For each priority, the fencing token of its last attempt.
    pub(super) served: [u64; 3],
    /// The part of `jobs` that has a group.
    pub(super) grouped: Tally,
    /// How many groups have jobs.
    pub(super) groups: u64,
    pub(super) blocked_groups: u64,
    pub(super) idle_groups: u64,
    /// [`Group::not_before`] for the jobs without a group.
    pub(super) ungrouped_not_before: u64,
    /// For each priority, the turn that the jobs without a group got when they were last served.
    pub(super) ungrouped_turns: [u64; 3],
    /// Fields written by a newer release, preserved as is.
    pub(super) more: Vec<u8>,
}

impl Counters {
    /// The jobs without a group.
    pub(super) const fn ungrouped(&self) -> Tally {
        let Self { jobs, grouped, .. } = self;
        Tally {
            waiting: jobs.waiting.saturating_sub(grouped.waiting),
            running: jobs.running.saturating_sub(grouped.running),
            delayed: jobs.delayed.saturating_sub(grouped.delayed),
            dead: jobs.dead.saturating_sub(grouped.dead),
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(80);
        put_numbers(&mut bytes, &[self.last, self.fence]);
        self.jobs.encode(&mut bytes);
        put_numbers(&mut bytes, &[self.remembered, self.is_paused.into(), self.last_push]);
        put_numbers(&mut bytes, &[self.result_bytes, self.prioritized]);
        put_numbers(&mut bytes, &self.served);
        self.grouped.encode(&mut bytes);
        put_numbers(&mut bytes, &[self.groups, self.blocked_groups, self.idle_groups]);
        put_numbers(&mut bytes, &[self.ungrouped_not_before]);
        put_numbers(&mut bytes, &self.ungrouped_turns);
        bytes.extend(&self.more);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut fields = Fields(bytes);
        let [last, fence] = fields.numbers()?;
        let (jobs, remembered) = (Tally::decode(&mut fields)?, fields.number()?);
        // The counters of format 1 may end here.
        if fields.0.is_empty() {
            return Ok(Self { last, fence, jobs, remembered, ..Self::default() });
        }
        Ok(Self {
            last,
            fence,
            jobs,
            remembered,
            is_paused: fields.number()? != 0,
            last_push: fields.number()?,
            result_bytes: fields.number()?,
            prioritized: fields.number()?,
            served: fields.numbers()?,
            grouped: Tally::decode(&mut fields)?,
            groups: fields.number()?,
            blocked_groups: fields.number()?,
            idle_groups: fields.number()?,
            ungrouped_not_before: fields.number()?,
            ungrouped_turns: fields.numbers()?,
            more: fields.0.to_vec(),
        })
    }
}

/// A named group. One that equals the default has no row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) state: GroupState,
    /// In microseconds since 1970.
    pub(super) not_before: u64,
    pub(super) jobs: Tally,
    /// For each priority, the number of ready jobs.
    pub(super) ready: [u64; 3],
    /// For each priority, the group's turn among those with as many running jobs. 0 if it is not eligible.
    pub(super) turns: [u64; 3],
    /// Fields written by a newer release, preserved as is.
    pub(super) more: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum GroupState {
    /// Its jobs may be taken.
    #[default]
    Open,
    Paused,
    /// It waits for its "not before" time.
    Delayed,
    /// It has no jobs, and is kept because its "not before" time limits a burst until then, in microseconds since 1970.
    Idle {
        until: u64,
    },
}

impl Group {
    pub(super) const fn is_blocked(&self) -> bool {
        matches!(self.state, GroupState::Paused | GroupState::Delayed)
    }

    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.state, GroupState::Idle { .. })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let [state, until] = match self.state {
            GroupState::Open => [0, 0],
            GroupState::Paused => [1, 0],
            GroupState::Delayed => [2, 0],
            GroupState::Idle { until } => [3, until],
        };
        let mut bytes = Vec::with_capacity(40);
        put_numbers(&mut bytes, &[state, until, self.not_before]);
        self.jobs.encode(&mut bytes);
        put_numbers(&mut bytes, &self.ready);
        put_numbers(&mut bytes, &self.turns);
        bytes.extend(&self.more);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut fields = Fields(bytes);
        let state = match fields.numbers()? {
            [0, _] => GroupState::Open,
            [1, _] => GroupState::Paused,
            [2, _] => GroupState::Delayed,
            [3, until] => GroupState::Idle { until },
            [state, _] => return Err(unknown("group state", state)),
        };
        Ok(Self {
            state,
            not_before: fields.number()?,
            jobs: Tally::decode(&mut fields)?,
            ready: fields.numbers()?,
            turns: fields.numbers()?,
            more: fields.0.to_vec(),
        })
    }
}
