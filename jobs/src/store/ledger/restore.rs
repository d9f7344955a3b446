//! Adds what was recovered from a damaged file to a new one.

use super::Ledger;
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
        // The positions in per-key queues are assigned anew, so the successor joins its key when it takes over.
        (new.marks.successor.order, new.marks.successor.joins_at) = (0, 0);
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
        if old.is_removed() {
            return self.end_as_cancelled(id, new);
        }
        self.put_content(new, &parts.payload, &parts.attributes)?;
        parts.steps.iter().try_for_each(|step| self.put_step(new, step))?;
        match old.place {
            _ if old.has_pending_cancellation() => self.end_or_compensate(id, new),
            Place::Dead { .. } => self.move_to(id, new, Place::Dead { number }),
            Place::Delayed { .. } if old.order == 0 => self.move_to(id, new, old.place),
            _ => {
                self.enqueue(id, new)?;
                // After a failed attempt, the head of the per-key queue waits for its retry.
                let waits =
                    matches!(old.place, Place::Delayed { .. }) && new.place != Place::InLine;
                if waits { self.move_to(id, new, old.place) } else { Ok(()) }
            }
        }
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
