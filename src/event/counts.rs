use std::borrow::Borrow;
use std::sync::Mutex;

use crate::causes::MAX_NAME_BYTES;
use crate::sync::{SortedMap, lock};

/// Counts occurrences by key, to thin out a log. An emitter has no clock, so it logs whenever a
/// count has doubled.
pub(super) struct Counts<K>(Mutex<State<K>>);

struct State<K> {
    by_key: SortedMap<K, u64>,
    /// The count that all keys beyond [`MAX_KEYS`] share.
    others: u64,
}

/// The maximum number of keys that are counted separately.
const MAX_KEYS: usize = 100;

impl<K: Ord> Counts<K> {
    /// Counts an occurrence, and returns the count if it should be logged.
    pub(super) fn add<Q>(&self, key: &Q) -> Option<u64>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        let State { by_key, others } = &mut *lock(&self.0);
        if by_key.len() < MAX_KEYS && !by_key.contains_key(key) {
            by_key.insert(key.to_owned(), 0);
        }

        let count = by_key.get_mut(key).unwrap_or(others);
        *count += 1;
        count.is_power_of_two().then_some(*count)
    }
}

impl Counts<String> {
    /// Like [`add`](Self::add), but keeps only the start of a long name.
    pub(super) fn add_name(&self, name: &str) -> Option<u64> {
        self.add(&name[..name.floor_char_boundary(MAX_NAME_BYTES)])
    }
}

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(Mutex::new(State { by_key: SortedMap::new(), others: 0 }))
    }
}
