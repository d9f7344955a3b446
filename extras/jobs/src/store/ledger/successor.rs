//! Successors: replacements that wait for a job that has started.
//!
//! A successor has no row in its per-key queue. It only reserves a position there, which is enough because its predecessor
//! is ahead of it, so no job behind that position can start before the successor takes over.
//!
//! An older release would never remove such a row. The price is that a successor can't hold a place
//! in another key than its predecessor's.

use super::Ledger;
use super::moves::key_queue_row;
use crate::store::entry::{Draft, Entry, Place};
use crate::store::marks::SuccessorMarks;
use crate::store::rows::Rows;
use crate::store::{NewJob, StoreError};

impl<R: Rows> Ledger<'_, R> {
    /// Makes a job the only successor of one that has started. Returns the job that then holds the id.
    pub(super) fn set_successor(
        &mut self,
        mut old: Entry,
        job: &NewJob,
    ) -> Result<Entry, StoreError> {
        let (mut anchor, mut order) = (None, 0);
        if old.has_successor {
            let row = self.successor(&old)?;
            let earlier = Draft::decode(&row)?;
            let marks = marks_of(&old, &earlier);
            anchor = Some(if marks.anchor > 0 { marks.anchor } else { earlier.pushed.millis });
            if (earlier.group, earlier.priority) == (job.group.as_deref(), job.priority) {
                order = marks.order;
            }
        }
        let draft = self.draft(job, anchor);
        let anchor = anchor.unwrap_or(0);
        if !old.place.is_running() && old.steps == 0 {
            self.delete(&job.id, &mut old)?;
            return self.insert(&job.id, &draft, anchor);
        }
        let (pushed, due) = (draft.pushed.exact(), draft.due);
        let mut marks = SuccessorMarks { pushed, due, anchor, order: 0, joins_at: 0 };
        if job.key.is_some() && job.key == old.key {
            match self.delayed_until(&draft)? {
                _ if order > 0 && draft.due <= self.now.wall => marks.order = order,
                Some(due) => marks.joins_at = due,
                None => marks.order = self.next_number(),
            }
        }
        old.marks.successor = marks;
        self.put_successor(&mut old, &draft)?;
        self.save(&job.id, &old)?;
        Ok(old)
    }

    /// Gives the delayed successor of a key's head its position, if it was due before the job that is about to join the key.
    pub(super) fn place_successor_before(
        &mut self,
        head: &[u8],
        joining: &Entry,
    ) -> Result<(), StoreError> {
        let (id, mut head) = self.linked(head)?;
        let SuccessorMarks { joins_at, pushed, .. } = head.marks.successor;
        let is_earlier = match joining.place {
            Place::Delayed { due } if due <= self.due_by() => {
                (joins_at, pushed) < (due, joining.pushed.exact())
            }
            _ => joins_at <= self.due_by(),
        };
        if head.has_successor && joins_at > 0 && is_earlier {
            (head.marks.successor.order, head.marks.successor.joins_at) = (self.next_number(), 0);
            self.save(&id, &head)?;
        }
        Ok(())
    }

    /// Deletes a job, and pushes its successor.
    pub(super) fn push_successor(&mut self, id: &str, old: &mut Entry) -> Result<(), StoreError> {
        let row = self.successor(old)?;
        let draft = Draft::decode(&row)?;
        let SuccessorMarks { anchor, order, joins_at, .. } = marks_of(old, &draft);
        let Some(line) = self.line_with_room(old, order)? else {
            self.delete(id, old)?;
            // Other jobs are due but have not joined their keys yet, and the successor belongs among them.
            if joins_at > 0 && self.first_due()?.is_some_and(|due| due <= self.due_by()) {
                let mut entry = self.new_entry(&draft, anchor)?;
                return self.move_to(id, &mut entry, Place::Delayed { due: joins_at });
            }
            return self.insert(id, &draft, anchor).map(drop);
        };
        // The row comes first, so that the key doesn't pass to a job behind it.
        let position = key_queue_row(line.clone(), order);
        self.put(&position, id.as_bytes())?;
        self.delete(id, old)?;
        let entry = &mut Entry { order, ..self.new_entry(&draft, anchor)? };
        let is_head = self.first_with(&line)?.is_some_and(|(head, _)| head == position);
        if is_head { self.make_ready(id, entry) } else { self.move_to(id, entry, Place::InLine) }
    }

    /// Returns the prefix of a job's per-key queue, if this position is behind the job and free. A reserved one is, unless
    /// an older release has recovered the file, which renumbers the positions.
    fn line_with_room(&self, job: &Entry, order: u64) -> Result<Option<Vec<u8>>, StoreError> {
        let is_behind = job.order < order && order <= self.counters.last;
        let Some(key) = job.key.as_ref().filter(|_| is_behind) else { return Ok(None) };
        let line = self.keys.line(key);
        Ok(self.rows.get(&key_queue_row(line.clone(), order))?.is_none().then_some(line))
    }
}

/// Returns the marks of a job's successor, as far as they apply after an older release may have replaced it.
fn marks_of(job: &Entry, successor: &Draft<'_>) -> SuccessorMarks {
    let marks = job.marks.successor;
    if marks.pushed != successor.pushed.exact() {
        return SuccessorMarks::default();
    }
    let has_same_place = successor.key == job.key.as_deref() && successor.due == marks.due;
    if has_same_place { marks } else { SuccessorMarks { order: 0, joins_at: 0, ..marks } }
}
