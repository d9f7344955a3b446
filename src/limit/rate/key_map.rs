//! A map whose memory per key is bounded, however long the keys that a client sends.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};

use hashbrown::HashMap;

use crate::sync::{KeyedState, Shrink, hashed_bytes};

/// Longer keys are replaced with their hash. Addresses, numbers and most ids are shorter.
const MAX_KEY_BYTES: usize = 64;

/// A key as it is stored.
#[derive(Clone, Copy)]
pub(in crate::limit) enum Key<K> {
    Short(K),
    /// The hash of a long key.
    Long(u64),
}

impl<'a, Q: Hash + ?Sized> Key<&'a Q> {
    /// `hash` must have a secret seed, since long keys with the same hash share an entry.
    #[inline]
    pub(in crate::limit) fn new(key: &'a Q, hash: impl FnOnce() -> u64) -> Self {
        if hashed_bytes(key) <= MAX_KEY_BYTES { Self::Short(key) } else { Self::Long(hash()) }
    }
}

impl<K> Key<K> {
    pub(in crate::limit) fn map<T>(self, convert: impl FnOnce(K) -> T) -> Key<T> {
        match self {
            Self::Short(key) => Key::Short(convert(key)),
            Self::Long(hash) => Key::Long(hash),
        }
    }
}

/// Has a table for each kind of [`Key`], so that short keys need no room for a tag.
pub(in crate::limit) struct KeyMap<K, V> {
    short: HashMap<K, V, KeyedState>,
    long: HashMap<u64, V, KeyedState>,
}

impl<K, V> KeyMap<K, V> {
    pub(in crate::limit) fn new(hasher: KeyedState) -> Self {
        Self { short: HashMap::with_hasher(hasher.clone()), long: HashMap::with_hasher(hasher) }
    }

    pub(in crate::limit) fn hasher(&self) -> &KeyedState {
        self.short.hasher()
    }

    pub(in crate::limit) fn len(&self) -> usize {
        self.short.len() + self.long.len()
    }

    pub(in crate::limit) fn capacity(&self) -> usize {
        self.short.capacity() + self.long.capacity()
    }

    /// The size of the tables, without what keys and values own on the heap.
    pub(in crate::limit) fn bytes(&self) -> usize {
        bytes(&self.short) + bytes(&self.long)
    }

    pub(in crate::limit) fn values(&self) -> impl Iterator<Item = &V> {
        self.short.values().chain(self.long.values())
    }

    pub(in crate::limit) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.short.values_mut().chain(self.long.values_mut())
    }

    /// Returns whether `key` can be inserted without growing a table.
    pub(in crate::limit) fn has_room_for(&self, key: &Key<K>) -> bool {
        match key {
            Key::Short(_) => self.short.len() < self.short.capacity(),
            Key::Long(_) => self.long.len() < self.long.capacity(),
        }
    }

    /// Removes the entries for which `is_done` returns true, as the iterator reaches them.
    pub(in crate::limit) fn extract_if(
        &mut self,
        is_done: impl Fn(&V) -> bool + Copy,
    ) -> impl Iterator<Item = (Key<K>, V)> {
        let short = self.short.extract_if(move |_, value| is_done(value));
        let long = self.long.extract_if(move |_, value| is_done(value));
        let short = short.map(|(key, value)| (Key::Short(key), value));
        short.chain(long.map(|(hash, value)| (Key::Long(hash), value)))
    }
}

impl<K: Hash + Eq, V> KeyMap<K, V> {
    /// Returns `key` as it is stored, for a caller that doesn't have its hash.
    pub(in crate::limit) fn key<'a, Q: Hash + ?Sized>(&self, key: &'a Q) -> Key<&'a Q> {
        Key::new(key, || self.hasher().hash_one(key))
    }

    pub(in crate::limit) fn get<Q>(&self, key: Key<&Q>) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        match key {
            Key::Short(key) => self.short.get(key),
            Key::Long(hash) => self.long.get(&hash),
        }
    }

    #[inline]
    pub(in crate::limit) fn get_mut<Q>(&mut self, key: Key<&Q>) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        match key {
            Key::Short(key) => self.short.get_mut(key),
            Key::Long(hash) => self.long.get_mut(&hash),
        }
    }

    pub(in crate::limit) fn remove<Q>(&mut self, key: Key<&Q>) -> Option<(Key<K>, V)>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        match key {
            Key::Short(key) => self.short.remove_entry(key).map(|(key, it)| (Key::Short(key), it)),
            Key::Long(hash) => self.long.remove(&hash).map(|it| (Key::Long(hash), it)),
        }
    }

    /// Adds a key that isn't in the map.
    pub(in crate::limit) fn insert(&mut self, key: Key<K>, value: V) {
        match key {
            Key::Short(key) => self.short.insert(key, value),
            Key::Long(hash) => self.long.insert(hash, value),
        };
    }

    /// Makes room for `additional` keys in the table of `key`, and in the other one if it is in use.
    pub(in crate::limit) fn reserve(&mut self, key: &Key<K>, additional: usize) {
        let is_long = matches!(key, Key::Long(_));
        if !is_long || !self.short.is_empty() {
            self.short.reserve(additional);
        }
        if is_long || !self.long.is_empty() {
            self.long.reserve(additional);
        }
    }

    /// Keeps room for twice the present keys.
    pub(in crate::limit) fn shrink(&mut self) {
        self.short.shrink_to(2 * self.short.len());
        self.long.shrink_to(2 * self.long.len());
    }
}

impl<K: Hash + Eq, V> Shrink for KeyMap<K, V> {
    fn shrink_after_peak(&mut self) {
        self.short.shrink_after_peak();
        self.long.shrink_after_peak();
    }
}

/// Estimates a table's memory use: 8 buckets per 7 entries, plus one control byte per bucket.
fn bytes<K, V>(map: &HashMap<K, V, KeyedState>) -> usize {
    (8 * map.capacity()).div_ceil(7) * (size_of::<(K, V)>() + 1)
}
