//! The errors that a shard remembers for `error_ttl`.

use std::borrow::Borrow;
use std::mem;
use std::sync::Arc;

use hashbrown::HashTable;
use mtaio_runtime::Instant;

use super::index::wide;
use super::single_flight::AnyError;
use crate::contain::discard;
use crate::sync::Numbered;

/// The maximum number of errors that a shard remembers.
const MAX_ERRORS: usize = 1_024;

/// A shard's cached errors, at most one per key. It allocates nothing while there are none.
///
/// Keys and errors have user-defined destructors, so those that are removed are set aside. After
/// any change, [take them](Self::take_forgotten), and drop them outside the shard lock.
pub(crate) struct CachedErrors<K>(Option<Box<Table<K>>>);

/// The error of a key's last load.
pub(super) struct CachedError<K> {
    pub(super) hash: u32,
    pub(super) key: K,
    pub(super) error: AnyError,
    pub(super) expires_at: Instant,
}

/// Errors that are no longer cached. Dropping them contains the panics of their destructors.
pub(super) struct Forgotten<K>(Vec<CachedError<K>>);

struct Table<K> {
    /// The oldest error comes first. All have the same time to live, so it expires first.
    errors: Numbered<CachedError<K>>,
    /// The numbers in `errors`, by the hash of their key.
    numbers: HashTable<u64>,
    forgotten: Vec<CachedError<K>>,
}

impl<K> CachedErrors<K> {
    pub(super) const fn new() -> Self {
        Self(None)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the error of `key`, unless it has expired.
    pub(super) fn get(&self, hash: u32, key: &K, now: Instant) -> Option<AnyError>
    where
        K: Eq,
    {
        let table = self.0.as_ref()?;
        let cached = &table.errors[table.find(hash, key)?];
        (now < cached.expires_at).then(|| Arc::clone(&cached.error))
    }

    /// Caches an error. If there is no room, the oldest one is forgotten.
    pub(super) fn insert(&mut self, new: CachedError<K>)
    where
        K: Eq,
    {
        self.forget(new.hash, &new.key);
        let table = self.0.get_or_insert_with(|| Box::new(Table::new()));
        table.forget_oldest_while(|table, _| table.errors.len() >= MAX_ERRORS);

        let hash = wide(new.hash);
        let number = table.errors.insert(new);
        table.numbers.insert_unique(hash, number, |number| wide(table.errors[*number].hash));
    }

    #[inline]
    pub(super) fn forget<Q: Eq + ?Sized>(&mut self, hash: u32, key: &Q)
    where
        K: Borrow<Q>,
    {
        let Some(table) = &mut self.0 else { return };
        if let Some(number) = table.find(hash, key) {
            table.forget(number);
        }
    }

    pub(super) fn forget_expired(&mut self, now: Instant) {
        if let Some(table) = &mut self.0 {
            table.forget_oldest_while(|_, oldest| oldest.expires_at <= now);
        }
    }

    pub(super) fn forget_all(&mut self) {
        self.forget_expired(Instant::MAX);
    }

    /// Returns the errors that were removed, if any, and frees the table once it is empty.
    #[inline]
    pub(super) fn take_forgotten(&mut self) -> Option<Forgotten<K>> {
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

    fn forget_oldest_while(&mut self, is_due: impl Fn(&Self, &CachedError<K>) -> bool) {
        while let Some((number, _)) = self.errors.first().filter(|(_, old)| is_due(self, old)) {
            self.forget(number);
        }
    }
}

impl<K> Drop for Forgotten<K> {
    fn drop(&mut self) {
        self.0.drain(..).for_each(discard);
    }
}
