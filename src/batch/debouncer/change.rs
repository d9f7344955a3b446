//! One put, and its effect on a key's unsaved value.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::entry::{Entry, Unsaved, Unseen};
use super::error::DebouncerError;

/// A put that is yet to be stored. Afterwards, it holds what has to be dropped outside the lock.
pub(super) struct Change<K, V> {
    pub(super) at: Instant,
    pub(super) hash: u64,
    /// Taken if the key is new.
    pub(super) key: Option<K>,
    /// Taken, or swapped with the value that it replaces.
    pub(super) value: Option<V>,
    /// The replaced value, if a call shares it.
    pub(super) replaced: Option<Arc<V>>,
    pub(super) displaced: Option<Displaced<K, V>>,
}

/// An entry that was kept after a `GiveUp`, and that a put has removed.
pub(super) struct Displaced<K, V> {
    pub(super) entry: Box<Entry<K, V>>,
    /// The number of evictions so far, if the entry is another key's.
    pub(super) evicted: Option<u64>,
}

pub(super) type PutResult = Result<(), DebouncerError<()>>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) quiet: Duration,
    pub(super) max_delay: Option<Duration>,
    pub(super) max_keys: usize,
    pub(super) concurrency: Option<usize>,
}

impl<K, V> Change<K, V> {
    /// Stores the value as the put with this `number`.
    pub(super) fn apply(&mut self, unsaved: &mut Option<Unsaved<V>>, number: u64, limits: &Limits) {
        let at = self.at;
        let quiet_end = at + limits.quiet;
        let unseen =
            || Unseen { number, due_by: limits.max_delay.map_or(Instant::MAX, |delay| at + delay) };

        let Some(unsaved) = unsaved else {
            *unsaved = self.value.take().map(|value| Unsaved {
                value: Arc::new(value),
                oldest: number,
                newest: number,
                quiet_end,
                unseen: Some(unseen()),
            });
            return;
        };

        self.replace(&mut unsaved.value);
        unsaved.newest = number;
        // Another thread may have read the clock later, but taken the lock first.
        unsaved.quiet_end = unsaved.quiet_end.max(quiet_end);
        unsaved.unseen.get_or_insert_with(unseen);
    }

    /// Replaces `stored`, and reuses its allocation unless a call shares that.
    fn replace(&mut self, stored: &mut Arc<V>) {
        if let (Some(stored), Some(value)) = (Arc::get_mut(stored), &mut self.value) {
            mem::swap(stored, value);
        } else {
            self.replaced = self.value.take().map(|value| mem::replace(stored, Arc::new(value)));
        }
    }
}
