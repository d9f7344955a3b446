//! The rows of a job that are too large to rewrite at each transition: payload, attributes, steps, successor and result.

use super::Ledger;
use crate::store::entry::{Draft, Entry, Outcome, Place};
use crate::store::fields::utf8;
use crate::store::marks::SuccessorMarks;
use crate::store::rows::Rows;
use crate::store::table::{Table, name_after};
use crate::store::{StoreError, StoredStep};

/// These methods update the entry that they are given, and leave it to the caller to store it.
impl<R: Rows> Ledger<'_, R> {
    pub(super) fn payload(&self, entry: &Entry) -> Result<Vec<u8>, StoreError> {
        self.part(Table::Payloads, entry, "a job has no payload")
    }

    pub(super) fn attributes(&self, entry: &Entry) -> Result<Vec<u8>, StoreError> {
        if !entry.has_attributes {
            return Ok(Vec::new());
        }
        self.part(Table::Attributes, entry, "a job's attributes are missing")
    }

    /// Returns the encoded [`Draft`] of a job's successor.
    pub(super) fn successor(&self, entry: &Entry) -> Result<Vec<u8>, StoreError> {
        self.part(Table::Successors, entry, "a job's successor is missing")
    }

    fn part(&self, table: Table, entry: &Entry, missing: &str) -> Result<Vec<u8>, StoreError> {
        let part = self.rows.get(&self.part_key(table, entry))?;
        part.ok_or_else(|| StoreError::damaged(missing))
    }

    fn part_key(&self, table: Table, entry: &Entry) -> Vec<u8> {
        self.keys.numbers(table, &[entry.number])
    }

    /// Stores the payload and the attributes, in place of any earlier ones.
    pub(super) fn put_content(
        &mut self,
        entry: &mut Entry,
        payload: &[u8],
        attributes: &[u8],
    ) -> Result<(), StoreError> {
        self.put(&self.part_key(Table::Payloads, entry), payload)?;
        if attributes.is_empty() {
            return self.delete_attributes(entry);
        }
        entry.has_attributes = true;
        self.put(&self.part_key(Table::Attributes, entry), attributes)
    }

    fn delete_attributes(&mut self, entry: &mut Entry) -> Result<(), StoreError> {
        if std::mem::take(&mut entry.has_attributes) {
            self.rows.remove(&self.part_key(Table::Attributes, entry))?;
        }
        Ok(())
    }

    pub(super) fn put_successor(
        &mut self,
        entry: &mut Entry,
        successor: &Draft<'_>,
    ) -> Result<(), StoreError> {
        entry.has_successor = true;
        self.put(&self.part_key(Table::Successors, entry), &successor.encode())
    }

    pub(super) fn delete_successor(&mut self, entry: &mut Entry) -> Result<(), StoreError> {
        if std::mem::take(&mut entry.has_successor) {
            entry.marks.successor = SuccessorMarks::default();
            self.rows.remove(&self.part_key(Table::Successors, entry))?;
        }
        Ok(())
    }

    pub(super) fn steps(&self, entry: &Entry) -> Result<Vec<StoredStep>, StoreError> {
        let mut steps = Vec::new();
        if entry.steps == 0 {
            return Ok(steps);
        }
        let prefix = self.part_key(Table::Steps, entry);
        let mut after = prefix.clone();
        while let Some((key, value)) = self.rows.next(&prefix, &after)? {
            steps.push(StoredStep::new(utf8(name_after(&key, 2))?, value));
            after = key;
        }
        Ok(steps)
    }

    pub(super) fn put_step(
        &mut self,
        entry: &mut Entry,
        step: &StoredStep,
    ) -> Result<(), StoreError> {
        // The length keeps the key of the empty name from being equal to the prefix.
        let key =
            self.keys.named(Table::Steps, &[entry.number, step.name.len() as u64], &step.name);
        entry.steps += u64::from(self.rows.get(&key)?.is_none());
        self.put(&key, &step.value)
    }

    pub(super) fn delete_steps(&mut self, entry: &mut Entry) -> Result<(), StoreError> {
        if std::mem::take(&mut entry.steps) == 0 {
            return Ok(());
        }
        let prefix = self.part_key(Table::Steps, entry);
        while let Some((key, _)) = self.first_with(&prefix)? {
            self.rows.remove(&key)?;
        }
        Ok(())
    }

    pub(super) fn result(&self, id: &str, entry: &Entry) -> Result<Option<Vec<u8>>, StoreError> {
        self.result_key(id, entry).map_or(Ok(None), |key| self.rows.get(&key))
    }

    fn result_key(&self, id: &str, entry: &Entry) -> Option<Vec<u8>> {
        match (entry.place, entry.outcome) {
            (Place::Ended { forget }, Outcome::ResultStored) => {
                Some(self.keys.named(Table::Results, &[forget, entry.number], id))
            }
            _ => None,
        }
    }

    /// Stores the result of a job whose entry is already stored, and makes room for it.
    pub(super) fn put_result(
        &mut self,
        id: &str,
        entry: &Entry,
        result: &[u8],
    ) -> Result<(), StoreError> {
        let Some(key) = self.result_key(id, entry) else { return Ok(()) };
        self.put(&key, result)?;
        // If the limit was lowered, the earlier excess is evicted gradually, by `take`.
        let limit = self.info.max_result_bytes.max(self.counters.result_bytes);
        self.counters.result_bytes += result.len() as u64;
        self.evict_results(limit, usize::MAX)
    }

    /// Evicts up to `max_results` results, those closest to expiry first, until the rest fit in `max_bytes`.
    pub(super) fn evict_results(
        &mut self,
        max_bytes: u64,
        max_results: usize,
    ) -> Result<(), StoreError> {
        for _ in 0..max_results {
            if self.counters.result_bytes <= max_bytes {
                break;
            }
            let Some((key, _)) = self.first(Table::Results)? else { break };
            let (id, mut entry) = self.linked(name_after(&key, 2))?;
            self.delete_result(&key)?;
            entry.outcome = Outcome::ResultEvicted;
            self.save(&id, &entry)?;
        }
        Ok(())
    }

    fn delete_result(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let bytes = self.rows.get(key)?.map_or(0, |result| result.len() as u64);
        self.counters.result_bytes = self.counters.result_bytes.saturating_sub(bytes);
        self.rows.remove(key)
    }

    pub(super) fn delete_parts(&mut self, id: &str, entry: &mut Entry) -> Result<(), StoreError> {
        if entry.place.has_ended() {
            return self.result_key(id, entry).map_or(Ok(()), |key| self.delete_result(&key));
        }
        self.rows.remove(&self.part_key(Table::Payloads, entry))?;
        self.delete_attributes(entry)?;
        self.delete_steps(entry)?;
        self.delete_successor(entry)
    }
}
