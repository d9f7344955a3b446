//! The records of a [`MemoryNode`](super::MemoryNode), which are never evicted.
//!
//! Two rules bound their memory. When the table is full, the oldest values shrink to their
//! fallbacks. And an owner gets a new key only if it then holds no more than is still free, so that
//! it always leaves room for the other owners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mtaio_runtime::Instant;

use super::cache_node::RecordWrite;
use super::error::NodeError;
use crate::cache::CacheStats;

/// The per-record overhead, in bytes.
const OVERHEAD: usize = 128;

/// The maximum number of expired records that one write removes, while it holds the node's lock.
const MAX_EXPIRED_PER_WRITE: usize = 100;

type Bytes = Arc<[u8]>;

pub(super) struct Records {
    capacity: usize,
    by_key: BTreeMap<Bytes, Record>,
    by_expiry: BTreeSet<(Instant, Bytes)>,
    /// The part of `by_expiry` that has a `droppable` value.
    droppable: BTreeSet<(Instant, Bytes)>,
    /// Each owner's part of `kept_bytes`.
    owners: BTreeMap<Box<[u8]>, usize>,
    kept_bytes: usize,
    droppable_bytes: usize,
    dropped: u64,
}

struct Record {
    /// The value, until it is dropped to make room.
    droppable: Option<Bytes>,
    /// The value if there is no `droppable` one.
    kept: Bytes,
    owner_len: usize,
    expires_at: Instant,
}

impl Records {
    pub(super) const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            by_key: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            droppable: BTreeSet::new(),
            owners: BTreeMap::new(),
            kept_bytes: 0,
            droppable_bytes: 0,
            dropped: 0,
        }
    }

    /// Reads the clock only if there is a record, since most keys belong to caches.
    pub(super) fn get(&self, key: &[u8], now: impl FnOnce() -> Instant) -> Option<Bytes> {
        let record = self.by_key.get(key).filter(|record| now() < record.expires_at)?;
        Some(Arc::clone(record.droppable.as_ref().unwrap_or(&record.kept)))
    }

    /// Makes the write, whatever value it expects.
    pub(super) fn insert(
        &mut self,
        write: &RecordWrite<'_>,
        now: Instant,
    ) -> Result<(), NodeError> {
        self.remove_expired(now);
        let is_new = !self.remove(write.key);
        if write.ttl.is_zero() {
            return Ok(());
        }

        let kept = write.fallback.unwrap_or(write.value);
        let size = kept_size(write.key, kept);
        let owner = &write.key[..write.owner_len];
        let held = self.owners.get(owner).map_or(size, |held| held + size);
        let free = self.capacity.saturating_sub(self.kept_bytes + size);
        // While expired records remain, `held` and `free` still count them, and each write frees
        // more records than it adds.
        let is_reclaiming = free > 0 && self.first_expired(now).is_some();
        if is_new && held > free && !is_reclaiming {
            return Err(NodeError::full(format!(
                "one user's keys would take {held} bytes, and leave only {free} for other users: \
                 raise the node's capacity, or keep the keys for less time"
            )));
        }

        let key = Bytes::from(write.key);
        let expires_at = now.saturating_add(write.ttl);
        let droppable = write.fallback.map(|_| Bytes::from(write.value));
        if let Some(value) = &droppable {
            self.droppable_bytes += value.len();
            self.droppable.insert((expires_at, Arc::clone(&key)));
        }
        self.kept_bytes += size;
        self.owners.insert(owner.into(), held);
        self.by_expiry.insert((expires_at, Arc::clone(&key)));
        let record = Record { droppable, kept: kept.into(), owner_len: owner.len(), expires_at };
        self.by_key.insert(key, record);

        self.make_room();
        Ok(())
    }

    /// Returns whether there was a record, even an expired one.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let Some((key, record)) = self.by_key.remove_entry(key) else { return false };

        let size = kept_size(&key, &record.kept);
        self.kept_bytes -= size;
        self.droppable_bytes -= record.droppable.map_or(0, |value| value.len());

        let owner = &key[..record.owner_len];
        match self.owners.get_mut(owner) {
            Some(held) if *held > size => *held -= size,
            _ => drop(self.owners.remove(owner)),
        }

        let position = (record.expires_at, key);
        self.by_expiry.remove(&position);
        self.droppable.remove(&position);
        true
    }

    pub(super) fn clear(&mut self, prefix: &[u8]) {
        let keys = self.by_key.keys().filter(|key| key.starts_with(prefix));
        for key in keys.cloned().collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// A value that has shrunk to its fallback counts as evicted.
    pub(super) fn add_to(&self, stats: &mut CacheStats) {
        stats.len += self.by_key.len();
        stats.weight += (self.kept_bytes + self.droppable_bytes) as u64;
        stats.evictions += self.dropped;
    }

    fn remove_expired(&mut self, now: Instant) {
        for _ in 0..MAX_EXPIRED_PER_WRITE {
            let Some(key) = self.first_expired(now) else { return };
            self.remove(&key);
        }
    }

    fn first_expired(&self, now: Instant) -> Option<Bytes> {
        let (expires_at, key) = self.by_expiry.first()?;
        (*expires_at <= now).then(|| Arc::clone(key))
    }

    fn make_room(&mut self) {
        while self.kept_bytes + self.droppable_bytes > self.capacity {
            let Some((_, key)) = self.droppable.pop_first() else { return };
            let value = self.by_key.get_mut(&key).and_then(|record| record.droppable.take());
            self.droppable_bytes -= value.map_or(0, |value| value.len());
            self.dropped += 1;
        }
    }
}

const fn kept_size(key: &[u8], kept: &[u8]) -> usize {
    key.len() + kept.len() + OVERHEAD
}
