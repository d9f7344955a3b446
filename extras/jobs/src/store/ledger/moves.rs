//! The state transitions of a job, and the indexes and counts that follow them.

use std::mem::discriminant;
use std::time::Duration;

use super::Ledger;
use crate::store::counters::shift;
use crate::store::entry::{Entry, Outcome, Place};
use crate::store::fields::{put_number, rank};
use crate::store::marks::Marks;
use crate::store::rows::{Row, Rows};
use crate::store::table::Table;
use crate::store::{DelayReason, Priority, StoreError};

impl<R: Rows> Ledger<'_, R> {
    /// Puts a job at the end of its per-key queue.
    pub(super) fn enqueue(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        let head = self.head_of_key(entry)?;
        if let Some((_, head)) = &head {
            self.place_successor_before(head, entry)?;
        }
        entry.order = self.next_number();
        self.join_key(id, entry, head.is_none())
    }

    /// Puts a job at its position in its per-key queue.
    pub(super) fn join_key(
        &mut self,
        id: &str,
        entry: &mut Entry,
        is_head: bool,
    ) -> Result<(), StoreError> {
        if let Some(key) = &entry.key {
            self.put(&key_queue_row(self.keys.line(key), entry.order), id.as_bytes())?;
        }
        if is_head { self.make_ready(id, entry) } else { self.move_to(id, entry, Place::InLine) }
    }

    /// The first row of a job's per-key queue.
    pub(super) fn head_of_key(&self, entry: &Entry) -> Result<Option<Row>, StoreError> {
        entry.key.as_ref().map_or(Ok(None), |key| self.first_with(&self.keys.line(key)))
    }

    /// Ends the delay of a job. One that has run before is still the head of its per-key queue.
    pub(super) fn make_due(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        let has_joined = entry.order != 0;
        if has_joined { self.make_ready(id, entry) } else { self.enqueue(id, entry) }
    }

    /// Lets a job run again after its attempt, immediately or after a delay, unless its successor takes over.
    pub(super) fn requeue(
        &mut self,
        id: &str,
        entry: &mut Entry,
        delay: Option<(Duration, DelayReason)>,
    ) -> Result<(), StoreError> {
        if entry.has_successor && entry.steps == 0 {
            return self.push_successor(id, entry);
        }
        let Some((delay, reason)) = delay else { return self.make_ready(id, entry) };
        entry.marks.current.delay_reason = Some(reason);
        // Workers would otherwise sleep past the new due time.
        self.wake_workers();
        self.move_to(id, entry, Place::Delayed { due: self.now.after(delay) })
    }

    /// Takes a job out of its per-key queue. If it was the head, the next job becomes ready.
    fn release_key(&mut self, entry: &mut Entry) -> Result<(), StoreError> {
        let order = std::mem::take(&mut entry.order);
        let Some(key) = entry.key.as_ref().filter(|_| order != 0) else { return Ok(()) };
        let line = self.keys.line(key);
        self.rows.remove(&key_queue_row(line.clone(), order))?;
        let Some((_, next)) = self.first_with(&line)? else { return Ok(()) };
        let (next, mut waiting) = self.linked(&next)?;
        if waiting.place == Place::InLine { self.make_ready(&next, &mut waiting) } else { Ok(()) }
    }

    pub(super) fn make_ready(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        let turn = self.next_number();
        self.move_to(id, entry, Place::Ready { turn })
    }

    pub(super) fn end_as_dead(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        if entry.has_successor {
            return self.push_successor(id, entry);
        }
        let number = self.next_number();
        self.release_key(entry)?;
        entry.marks.current.died = self.now.millis();
        self.move_to(id, entry, Place::Dead { number })
    }

    /// Cancels a job that is not running, or whose attempt is over. It either ends or starts to compensate.
    pub(super) fn end_or_compensate(
        &mut self,
        id: &str,
        entry: &mut Entry,
    ) -> Result<(), StoreError> {
        if !entry.can_compensate() {
            return self.end_as_cancelled(id, entry);
        }
        (entry.is_cancelling, entry.marks.is_compensating) = (true, true);
        (entry.attempts, entry.fence) = (0, 0);
        (entry.marks.current.is_displaced, entry.marks.current.is_woken) = (false, false);
        match entry.place {
            Place::Ready { .. } | Place::InLine => self.save(id, entry),
            _ => self.make_due(id, entry),
        }
    }

    pub(super) fn end_as_cancelled(
        &mut self,
        id: &str,
        entry: &mut Entry,
    ) -> Result<(), StoreError> {
        self.retire(id, entry, Outcome::Cancelled, None)
    }

    pub(super) fn end_as_succeeded(
        &mut self,
        id: &str,
        entry: &mut Entry,
        result: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let outcome = if result.is_some() { Outcome::ResultStored } else { Outcome::Succeeded };
        self.retire(id, entry, outcome, result)
    }

    /// Ends a job. Its id and its result are remembered for a while.
    fn retire(
        &mut self,
        id: &str,
        entry: &mut Entry,
        outcome: Outcome,
        result: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        if entry.has_successor {
            return self.push_successor(id, entry);
        }
        self.release_key(entry)?;
        self.delete_parts(id, entry)?;
        (entry.error, entry.progress) = (None, None);
        (entry.fence, entry.started, entry.is_cancelling) = (0, 0, false);
        (entry.outcome, entry.marks) = (outcome, Marks::default());
        let forget = self.now.after(Duration::from_millis(entry.remember));
        self.move_to(id, entry, Place::Ended { forget })?;
        result.map_or(Ok(()), |result| self.put_result(id, entry, result))
    }

    /// Deletes all rows of a job, which frees its id.
    pub(super) fn delete(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        self.release_key(entry)?;
        self.delete_parts(id, entry)?;
        self.move_to(id, entry, Place::Absent)
    }

    /// Moves a job to another state, and updates the indexes and counts.
    pub(super) fn move_to(
        &mut self,
        id: &str,
        entry: &mut Entry,
        to: Place,
    ) -> Result<(), StoreError> {
        let from = entry.place;
        if let Some(key) = self.index_key(entry) {
            self.rows.remove(&key)?;
        }
        entry.place = to;
        if let Some(key) = self.index_key(entry) {
            let mut row = Vec::with_capacity(id.len() + 8);
            if to.is_ready() {
                put_number(&mut row, self.now.millis());
            }
            row.extend(id.as_bytes());
            self.put(&key, &row)?;
        }
        self.recount_backlog(from, to);
        if discriminant(&from) != discriminant(&to) {
            self.recount(id, entry, from)?;
        }
        match to {
            Place::Absent => self.rows.remove(&self.keys.job(id)),
            _ => self.save(id, entry),
        }
    }

    /// Updates the counts of the queue and the group for a job that has just left the state `from`.
    fn recount(&mut self, id: &str, entry: &Entry, from: Place) -> Result<(), StoreError> {
        let to = entry.place;
        self.counters.jobs.shift(from, to);
        shift(&mut self.counters.remembered, from.has_ended(), to.has_ended());
        if entry.priority != Priority::Normal {
            shift(&mut self.counters.prioritized, from.is_ready(), to.is_ready());
        }
        if from.is_running() && self.counters.jobs.waiting + self.counters.jobs.delayed > 0 {
            // A worker may be waiting for this slot, even if this caller has no caps. It doesn't know the due times yet.
            self.wake_workers();
        }
        let Some(name) = entry.group.as_deref() else { return Ok(()) };
        let member = self.keys.in_group(Table::Members, Some(name), &[entry.number]);
        match (from.is_live(), to.is_live()) {
            (false, false) => return Ok(()),
            (false, true) => self.put(&member, id.as_bytes())?,
            (true, false) => self.rows.remove(&member)?,
            (true, true) => {}
        }
        self.counters.grouped.shift(from, to);
        self.change_group(name, |group| {
            group.jobs.shift(from, to);
            shift(&mut group.ready[rank(entry.priority)], from.is_ready(), to.is_ready());
        })
    }

    /// The key of a job's row in the index of its state.
    fn index_key(&self, entry: &Entry) -> Option<Vec<u8>> {
        let key = |table, numbers: &[u64]| Some(self.keys.numbers(table, numbers));
        match entry.place {
            Place::Absent | Place::InLine => None,
            Place::Ready { turn } => {
                let mut key = self.ready_prefix(entry.group.as_deref(), entry.priority);
                key.extend(turn.to_be_bytes());
                Some(key)
            }
            Place::Delayed { due } => key(Table::Delayed, &[due, entry.number]),
            Place::Running { session, lease } => {
                key(Table::Leases, &[session, lease, entry.number])
            }
            Place::Dead { number } => key(Table::Dead, &[number]),
            Place::Ended { forget } => key(Table::Remembered, &[forget, entry.number]),
        }
    }

    /// The prefix of the rows for the ready jobs of a group at one priority.
    pub(super) fn ready_prefix(&self, group: Option<&str>, priority: Priority) -> Vec<u8> {
        match (group, priority) {
            (None, Priority::Normal) => self.keys.table(Table::Ready),
            _ => self.keys.in_group(Table::GroupReady, group, &[rank(priority) as u64]),
        }
    }
}

pub(super) fn key_queue_row(mut line: Vec<u8>, order: u64) -> Vec<u8> {
    line.extend(order.to_be_bytes());
    line
}
