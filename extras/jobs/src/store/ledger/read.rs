//! Counts, states and records.

use std::time::Duration;

use super::Ledger;
use crate::store::counters::Tally;
use crate::store::entry::{Entry, Outcome, Place};
use crate::store::rows::Rows;
use crate::store::table::{QUEUE_PREFIX, Table, last_number};
use crate::store::{Counts, DeadJob, Detail, JobRecord, JobState, StoreError};

impl<R: Rows> Ledger<'_, R> {
    /// Returns the names of the store's first `limit` queues.
    pub(in crate::store) fn queue_names(&self, limit: usize) -> Result<Vec<String>, StoreError> {
        let (mut names, mut after) = (Vec::new(), QUEUE_PREFIX.to_vec());
        while names.len() < limit {
            let Some((key, _)) = self.rows.next(QUEUE_PREFIX, &after)? else { break };
            names.push(String::from_utf8_lossy(&key[QUEUE_PREFIX.len()..]).into_owned());
            after = key;
        }
        Ok(names)
    }

    pub(in crate::store) fn counts(&self) -> Result<Counts, StoreError> {
        let Tally { waiting, running, delayed, dead } = self.counters.jobs;
        let due = self.backlog.map_or(0, |backlog| backlog.jobs).min(delayed);
        Ok(Counts {
            waiting: waiting + due,
            running,
            delayed: delayed - due,
            dead,
            remembered: self.counters.remembered,
            delay: self.longest_wait()?,
            may_be_evicted: false,
            is_eviction_unknown: false,
            is_paused: self.counters.is_paused,
            groups: self.counters.groups,
            blocked_groups: self.counters.blocked_groups,
        })
    }

    /// Whether a job's deduplication window has closed, although its entry is still there.
    pub(super) const fn is_forgotten(&self, entry: &Entry) -> bool {
        matches!(entry.place, Place::Ended { forget } if forget <= self.now.millis())
    }

    pub(super) fn state(&self, entry: &Entry) -> JobState {
        match entry.place {
            Place::Absent => JobState::Unknown,
            Place::Ready { .. } | Place::InLine => JobState::Waiting,
            Place::Delayed { due } if due <= self.due_by() => JobState::Waiting,
            Place::Delayed { .. } => JobState::Delayed,
            // With a successor, the id has not reached a final state.
            Place::Running { .. } if entry.is_removed() && !entry.has_successor => {
                JobState::Cancelled
            }
            Place::Running { .. } => JobState::Running,
            Place::Dead { .. } => JobState::Dead,
            Place::Ended { .. } => match entry.outcome {
                Outcome::Unknown => JobState::Ended,
                Outcome::Cancelled => JobState::Cancelled,
                Outcome::Succeeded | Outcome::ResultStored | Outcome::ResultEvicted => {
                    JobState::Succeeded
                }
            },
        }
    }

    pub(in crate::store) fn find(
        &self,
        ids: &[String],
        detail: Detail,
    ) -> Result<Vec<Option<JobRecord>>, StoreError> {
        let find = |id: &String| {
            let entry = self.entry(id)?.filter(|entry| !self.is_forgotten(entry));
            let record = |entry| match detail {
                Detail::Summary => Ok(self.summary(id, &entry)),
                Detail::Full => self.full_record(id, &entry),
            };
            entry.map(record).transpose()
        };
        ids.iter().map(find).collect()
    }

    pub(super) fn summary(&self, id: &str, entry: &Entry) -> JobRecord {
        let state = self.state(entry);
        let is_running = state == JobState::Running;
        let due_in = match (entry.place, state) {
            (Place::Delayed { due }, JobState::Delayed) => {
                Some(Duration::from_millis(due - self.due_by()))
            }
            _ => None,
        };
        JobRecord {
            key: entry.key.clone(),
            group: entry.group.clone(),
            priority: entry.priority,
            attempts: entry.attempts,
            age: Some(self.now.since(entry.pushed.millis)),
            due_in,
            delay_reason: due_in.and_then(|_| entry.delay_reason()),
            // An older release doesn't record the time of death.
            dead_for: (state == JobState::Dead).then(|| {
                let known =
                    [entry.marks.current.died, entry.started].into_iter().find(|time| *time > 0);
                self.now.since(known.unwrap_or(entry.pushed.millis))
            }),
            // An older release doesn't record the start.
            running_for: (is_running && entry.started > 0).then(|| self.now.since(entry.started)),
            progress: entry.progress,
            // An older release keeps the fencing token of a removed job in that field.
            last_error: entry.error.clone().filter(|_| !entry.is_removed()),
            is_cancelling: state != JobState::Cancelled
                && (entry.is_cancelling || entry.is_removed()),
            is_displaced: entry.marks.current.is_displaced,
            has_successor: entry.has_successor,
            is_result_evicted: entry.outcome == Outcome::ResultEvicted,
            ..JobRecord::new(id, state)
        }
    }

    fn full_record(&self, id: &str, entry: &Entry) -> Result<JobRecord, StoreError> {
        let mut record = self.summary(id, entry);
        if record.state.is_final() && record.state != JobState::Dead {
            record.result = self.result(id, entry)?;
        } else {
            record.payload = Some(self.payload(entry)?);
            record.attributes = self.attributes(entry)?;
            record.steps = self.steps(entry)?;
            record.history.clone_from(&entry.marks.history);
        }
        Ok(record)
    }

    pub(in crate::store) fn dead(
        &self,
        after: u64,
        limit: usize,
    ) -> Result<Vec<DeadJob>, StoreError> {
        let table = self.keys.table(Table::Dead);
        let mut after = self.keys.numbers(Table::Dead, &[after]);
        let mut jobs = Vec::new();
        while jobs.len() < limit {
            let Some((key, id)) = self.rows.next(&table, &after)? else { break };
            let (id, entry) = self.linked(&id)?;
            jobs.push(DeadJob {
                number: last_number(&key).unwrap_or(0),
                id,
                payload: self.payload(&entry)?,
                attempts: entry.attempts,
                age: self.now.since(entry.pushed.millis),
                key: entry.key,
                error: entry.error.unwrap_or_default(),
            });
            after = key;
        }
        Ok(jobs)
    }
}
