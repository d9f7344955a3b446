//! The errors that a shard remembers for `error_ttl`.

use std::borrow::Borrow;
use std::mem;
use std::sync::Arc;

use hashbrown::HashTable;
use mtaio_runtime::Instant;

use super::single_flight::AnyError;
use crate::cache::local::index::wide;
use crate::contain::discard;
use crate::sync::Numbered;

/// A shard has room for one error per entry, plus this many.
const SPARE_ERRORS: usize = 1_024;

/// The maximum number of expired errors that are removed under one lock.
const MAX_STEPS: usize = 1_024;

/// A shard's cached errors, at most one per key. It allocates nothing while there are none.
///
/// Keys and errors have user-defined destructors, so those that are removed are set aside. After
/// any change, [take them](Self::take_forgotten), and drop them outside the shard lock.
pub(crate) struct CachedErrors<K>(Option<Box<Table<K>>>);

/// The error of a key's last load.
pub(in crate::cache) struct CachedError<K> {
    pub(in crate::cache) hash: u32,
    pub(in crate::cache) key: K,
    pub(in crate::cache) error: AnyError,
    pub(in crate::cache) expires_at: Instant,
}

/// Errors that are no longer cached. Dropping them contains the panics of their destructors.
pub(in crate::cache) struct Forgotten<K>(Vec<CachedError<K>>);

struct Table<K> {
    /// The oldest error comes first. All have the same time to live, so it expires first.
    errors: Numbered<CachedError<K>>,
    /// The numbers in `errors`, by the hash of their key.
    numbers: HashTable<u64>,
    forgotten: Vec<CachedError<K>>,
}

impl<K> CachedErrors<K> {
    pub(in crate::cache) const fn new() -> Self {
        Self(None)
    }

    pub(in crate::cache) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(in crate::cache) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.errors.len())
    }

    /// Returns the error of `key`, unless it has expired.
    pub(in crate::cache) fn get(&self, hash: u32, key: &K, now: Instant) -> Option<AnyError>
    where
        K: Eq,
    {
        let table = self.0.as_ref()?;
        let cached = &table.errors[table.find(hash, key)?];
        (now < cached.expires_at).then(|| Arc::clone(&cached.error))
    }

    /// Caches an error in a shard that has this many `entries`. If there is no room, the oldest
    /// error is forgotten.
    pub(in crate::cache) fn insert(&mut self, new: CachedError<K>, entries: usize)
    where
        K: Eq,
    {
        self.forget(new.hash, &new.key);
        let table = self.0.get_or_insert_with(|| Box::new(Table::new()));
        if table.errors.len() >= entries + SPARE_ERRORS {
            table.forget_oldest(1, Instant::MAX);
        }

        let hash = wide(new.hash);
        let number = table.errors.insert(new);
        table.numbers.insert_unique(hash, number, |number| wide(table.errors[*number].hash));
    }

    #[inline]
    pub(in crate::cache) fn forget<Q: Eq + ?Sized>(&mut self, hash: u32, key: &Q)
    where
        K: Borrow<Q>,
    {
        let Some(table) = &mut self.0 else { return };
        if let Some(number) = table.find(hash, key) {
            table.forget(number);
        }
    }

    /// Forgets some expired errors. Returns whether there may be more.
    pub(in crate::cache) fn forget_expired(&mut self, now: Instant) -> bool {
        self.0.as_mut().is_some_and(|table| table.forget_oldest(MAX_STEPS, now))
    }

    pub(in crate::cache) fn forget_all(&mut self) {
        if let Some(table) = &mut self.0 {
            table.forget_oldest(usize::MAX, Instant::MAX);
        }
    }

    /// Returns the errors that were removed, if any, and frees the table once it is empty.
    #[inline]
    pub(in crate::cache) fn take_forgotten(&mut self) -> Option<Forgotten<K>> {
        let table = self.0.as_mut().filter(|table| !table.forgotten.is_empty())?;
        let forgotten = Forgotten(mem::take(&mut table.forgotten));
        if table.numbers.is_empty() {
            self.0 = None;
        }
        Some(forgotten)
    }
}

impl<K> Table<K> {
    fn new() -> Self {
        Self { errors: Numbered::new(), numbers: HashTable::new(), forgotten: Vec::new() }
    }

    #[cold]
    fn find<Q: Eq + ?Sized>(&self, hash: u32, key: &Q) -> Option<u64>
    where
        K: Borrow<Q>,
    {
        self.numbers.find(wide(hash), |number| self.errors[*number].key.borrow() == key).copied()
    }

    #[cold]
    fn forget(&mut self, number: u64) {
        let Some(cached) = self.errors.remove(number) else { return };
        if let Ok(entry) = self.numbers.find_entry(wide(cached.hash), |known| *known == number) {
            entry.remove();
        }
        self.forgotten.push(cached);
    }

    /// Forgets up to `max` errors that expire by `end`. Returns whether there may be more.
    fn forget_oldest(&mut self, max: usize, end: Instant) -> bool {
        for _ in 0..max {
            match self.errors.first() {
                Some((number, oldest)) if oldest.expires_at <= end => self.forget(number),
                _ => return false,
            }
        }
        true
    }
}

impl<K> Drop for Forgotten<K> {
    fn drop(&mut self) {
        self.0.drain(..).for_each(discard);
    }
}
