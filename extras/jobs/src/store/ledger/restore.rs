//! Adds what was recovered from a damaged file to a new one.

use super::Ledger;
use super::moves::key_queue_row;
use crate::store::counters::{Group, GroupState};
use crate::store::entry::{Draft, Entry, Outcome, Place};
use crate::store::rows::Rows;
use crate::store::{StoreError, StoredStep};

/// The rows of a job other than its entry, as far as they were found.
#[derive(Default)]
pub(in crate::store) struct Parts {
    pub(in crate::store) payload: Vec<u8>,
    pub(in crate::store) attributes: Vec<u8>,
    pub(in crate::store) steps: Vec<StoredStep>,
    pub(in crate::store) successor: Option<Vec<u8>>,
    pub(in crate::store) result: Option<Vec<u8>>,
}

impl<R: Rows> Ledger<'_, R> {
    /// Adds a job behind the jobs that preceded it in the damaged file. The leases of that file have expired.
    pub(in crate::store) fn restore(
        &mut self,
        id: &str,
        old: &Entry,
        parts: &Parts,
    ) -> Result<(), StoreError> {
        self.counters.fence = self.counters.fence.max(old.fence);
        self.counters.last_push = self.counters.last_push.max(old.pushed.exact());
        // Positions in per-key queues are kept, since successors may have reserved some in between.
        self.counters.last = self.counters.last.max(old.order).max(old.marks.successor.order);
        let number = self.next_number();
        let new = &mut Entry {
            place: Place::Absent,
            number,
            order: 0,
            fence: 0,
            steps: 0,
            has_attributes: false,
            has_successor: false,
            ..old.clone()
        };
        if old.place.has_ended() {
            if old.outcome == Outcome::ResultStored && parts.result.is_none() {
                new.outcome = Outcome::ResultEvicted;
            }
            self.move_to(id, new, old.place)?;
            return parts.result.as_ref().map_or(Ok(()), |result| self.put_result(id, new, result));
        }
        if let Some(successor) = &parts.successor {
            self.put_successor(new, &Draft::decode(successor)?)?;
        }
        if old.is_removed() || (old.has_pending_cancellation() && !old.can_compensate()) {
            return self.end_as_cancelled(id, new);
        }
        self.put_content(new, &parts.payload, &parts.attributes)?;
        parts.steps.iter().try_for_each(|step| self.put_step(new, step))?;
        match old.place {
            _ if old.has_pending_cancellation() => {
                self.rejoin_key(id, new, old.order)?;
                self.end_or_compensate(id, new)
            }
            Place::Dead { .. } => self.move_to(id, new, Place::Dead { number }),
            Place::Delayed { .. } if old.order == 0 => self.move_to(id, new, old.place),
            _ => {
                self.rejoin_key(id, new, old.order)?;
                // After a failed attempt, the head of the per-key queue waits for its retry.
                let waits =
                    matches!(old.place, Place::Delayed { .. }) && new.place != Place::InLine;
                if waits { self.move_to(id, new, old.place) } else { Ok(()) }
            }
        }
    }

    /// Gives a job its old position in its per-key queue, unless rows from different commits contradict that.
    fn rejoin_key(&mut self, id: &str, entry: &mut Entry, order: u64) -> Result<(), StoreError> {
        let Some(key) = entry.key.as_ref().filter(|_| order > 0) else {
            return self.enqueue(id, entry);
        };
        let (position, head) =
            (key_queue_row(self.keys.line(key), order), self.head_of_key(entry)?);
        if head.as_ref().is_some_and(|(head, _)| position < *head)
            || self.rows.get(&position)?.is_some()
        {
            return self.enqueue(id, entry);
        }
        entry.order = order;
        self.join_key(id, entry, head.is_none())
    }

    /// Restores the pause and the "not before" time of a group. Its counts follow from the jobs.
    pub(in crate::store) fn restore_group(
        &mut self,
        name: &str,
        old: &Group,
    ) -> Result<(), StoreError> {
        self.change_group(name, |group| {
            group.not_before = old.not_before;
            if old.state == GroupState::Paused {
                group.state = GroupState::Paused;
            }
        })
    }
}
