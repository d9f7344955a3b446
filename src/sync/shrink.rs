//! Collections that release memory after a peak.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash};

use hashbrown::HashTable;

/// A collection that releases memory when its length drops.
pub(crate) trait Shrink {
    /// Halves the capacity if at most a quarter of it is in use. Call this after each removal. It takes amortized
    /// constant time, and never reallocates while the length varies by less than half. It never shrinks the allocation
    /// below 4 KiB.
    fn shrink_after_peak(&mut self);
}

/// Allocators return memory to the system in whole pages, so shrinking below one page gains nothing.
const MIN_BYTES: usize = 4_096;

/// Returns the capacity that a collection of `T` should shrink to, or `None` if it should stay as it is.
#[inline]
fn shrunk<T>(len: usize, capacity: usize) -> Option<usize> {
    // Zero-sized items use no memory.
    shrunk_to(len, capacity, MIN_BYTES.checked_div(size_of::<T>())?)
}

/// Like `shrunk`, but keeps room for `kept` items. For components with many small collections.
#[inline]
pub(crate) fn shrunk_to(len: usize, capacity: usize, kept: usize) -> Option<usize> {
    (capacity > kept && len <= capacity / 4).then(|| kept.max(2 * len))
}

impl<T> Shrink for Vec<T> {
    #[inline]
    fn shrink_after_peak(&mut self) {
        if let Some(capacity) = shrunk::<T>(self.len(), self.capacity()) {
            self.shrink_to(capacity);
        }
    }
}

impl<T> Shrink for VecDeque<T> {
    #[inline]
    fn shrink_after_peak(&mut self) {
        if let Some(capacity) = shrunk::<T>(self.len(), self.capacity()) {
            self.shrink_to(capacity);
        }
    }
}

impl<K: Eq + Hash, V, S: BuildHasher> Shrink for hashbrown::HashMap<K, V, S> {
    #[inline]
    fn shrink_after_peak(&mut self) {
        if let Some(capacity) = shrunk::<(K, V)>(self.len(), self.capacity()) {
            self.shrink_to(capacity);
        }
    }
}

impl<K: Eq + Hash, V, S: BuildHasher> Shrink for HashMap<K, V, S> {
    #[inline]
    fn shrink_after_peak(&mut self) {
        if let Some(capacity) = shrunk::<(K, V)>(self.len(), self.capacity()) {
            self.shrink_to(capacity);
        }
    }
}

/// Releases a table's unused memory after a sweep. Keeps room for twice its entries, so that a table whose size
/// oscillates isn't reallocated.
pub(crate) fn shrink_table<T>(table: &mut HashTable<T>, hasher: impl Fn(&T) -> u64) {
    table.shrink_to(2 * table.len(), hasher);
}
