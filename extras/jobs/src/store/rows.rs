use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::error::StoreError;

/// A row: its key and its value.
pub(super) type Row = (Vec<u8>, Vec<u8>);

/// The sorted rows of a store, inside a transaction.
pub(super) trait Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError>;

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError>;

    /// The first row whose key is greater than `after` and begins with `prefix`.
    fn next(&self, prefix: &[u8], after: &[u8]) -> Result<Option<Row>, StoreError>;
}

/// In-memory rows that track their changes since the last sync.
#[derive(Default)]
pub(super) struct MemoryRows {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The last synced value of each row that has changed since the last sync.
    unsynced: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// How many times a row was read, written or removed.
    operations: Cell<u64>,
}

impl MemoryRows {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn operations(&self) -> u64 {
        self.operations.get()
    }

    fn count_operation(&self) {
        self.operations.set(self.operations.get() + 1);
    }

    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
    }

    /// Rolls back to the last sync.
    pub(super) fn crash(&mut self) {
        for (key, value) in std::mem::take(&mut self.unsynced) {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    fn record_undo(&mut self, key: &[u8], before: Option<Vec<u8>>) {
        if !self.unsynced.contains_key(key) {
            self.unsynced.insert(key.to_vec(), before);
        }
    }
}

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.count_operation();
        Ok(self.rows.get(key).cloned())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.count_operation();
        let before = self.rows.insert(key.to_vec(), value.to_vec());
        self.record_undo(key, before);
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.count_operation();
        let before = self.rows.remove(key);
        self.record_undo(key, before);
        Ok(())
    }

    fn next(&self, prefix: &[u8], after: &[u8]) -> Result<Option<Row>, StoreError> {
        self.count_operation();
        let next = self.rows.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded)).next();
        let next = next.filter(|(key, _)| key.starts_with(prefix));
        Ok(next.map(|(key, value)| (key.clone(), value.clone())))
    }
}
