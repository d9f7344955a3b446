//! Counts the items of a run by their outcome.

use std::sync::atomic::{AtomicU64, Ordering};

/// The outcome of a source item.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Delivered,
    Filtered,
    Skipped,
    DeadLettered,
    Failed,
    Unprocessed,
}

/// The number of source items taken, and the number with each [`End`].
#[derive(Default)]
pub(crate) struct ItemCounts {
    pub(crate) taken: Count,
    ended: [Count; 6],
    pub(crate) lost_outputs: Count,
    /// The lost outputs that became dead letters.
    pub(crate) dead_lettered_outputs: Count,
    /// The lost outputs that were left unprocessed.
    pub(crate) unprocessed_outputs: Count,
    /// The items whose key function panicked. They count as unprocessed.
    pub(super) keyless: Count,
    /// The errors that were skipped, even one of a transform's `finish` that no item is charged with.
    pub(crate) skipped_errors: Count,
}

impl ItemCounts {
    pub(crate) fn ended(&self, end: End) -> u64 {
        self.ended[end as usize].get()
    }

    #[inline]
    pub(super) fn add_ended(&self, end: End, items: u64) {
        self.ended[end as usize].add(items);
    }

    /// The number of items that were taken and have no outcome yet.
    pub(crate) fn in_flight(&self) -> usize {
        let ended: u64 = self.ended.iter().map(Count::get).sum();
        usize::try_from(self.taken.get().saturating_sub(ended)).unwrap_or(usize::MAX)
    }
}

/// A counter written only by the run's task, so a plain load and store are enough.
#[derive(Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    #[inline]
    pub(super) const fn new(n: u64) -> Self {
        Self(AtomicU64::new(n))
    }

    #[inline]
    pub(crate) fn add(&self, n: u64) {
        self.set(self.get().wrapping_add(n));
    }

    #[inline]
    pub(super) fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
