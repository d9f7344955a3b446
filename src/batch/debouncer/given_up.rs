//! Keeps the values whose call returned a `GiveUp`, so that they are reported as unsaved.

use std::collections::BTreeMap;

use hashbrown::HashTable;

use super::entry::Entry;
use crate::sync::shrunk_to;

/// The index never shrinks below this capacity.
const MIN_CAPACITY: usize = 64;

/// Entries that have a value, but get no call.
pub(super) struct GivenUp<K, V> {
    /// The entries, by the number of their oldest unsaved put.
    entries: BTreeMap<u64, Box<Entry<K, V>>>,
    index: HashTable<Indexed>,
}

struct Indexed {
    hash: u64,
    put: u64,
}

impl<K, V> GivenUp<K, V> {
    pub(super) const fn new() -> Self {
        Self { entries: BTreeMap::new(), index: HashTable::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns each entry with the number of its oldest unsaved put, in that order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Entry<K, V>)> {
        self.entries.iter().map(|(put, entry)| (*put, &**entry))
    }

    pub(super) fn insert(&mut self, put: u64, entry: Box<Entry<K, V>>) {
        let hash = entry.ticket.hash;
        self.index.insert_unique(hash, Indexed { hash, put }, |indexed| indexed.hash);
        self.entries.insert(put, entry);
    }

    /// Returns the number of a key's oldest unsaved put.
    pub(super) fn find(&self, hash: u64, is_key: impl Fn(&K) -> bool) -> Option<u64> {
        let mut puts = self.index.iter_hash(hash).map(|indexed| indexed.put);
        puts.find(|put| self.entries.get(put).is_some_and(|entry| is_key(&entry.key)))
    }

    pub(super) fn remove(&mut self, put: u64) -> Option<Box<Entry<K, V>>> {
        let entry = self.entries.remove(&put)?;
        if let Ok(indexed) = self.index.find_entry(entry.ticket.hash, |indexed| indexed.put == put)
        {
            indexed.remove();
        }

        if let Some(room) = shrunk_to(self.index.len(), self.index.capacity(), MIN_CAPACITY) {
            self.index.shrink_to(room, |indexed| indexed.hash);
        }
        Some(entry)
    }

    /// Removes the entry that has been unsaved the longest.
    pub(super) fn remove_oldest(&mut self) -> Option<Box<Entry<K, V>>> {
        self.remove(*self.entries.first_key_value()?.0)
    }
}
