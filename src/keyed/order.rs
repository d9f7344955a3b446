//! Tracks the creation order of a `PerKey`'s components, and which of them need attention.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use crate::sync::{Numbered, lock};

/// Notifies a [`PerKey`](super::PerKey) that a key's component needs attention, such as a breaker that has opened.
/// Metrics then show this key, even if there is no room for all keys.
///
/// A component receives it through [`InUse::set_notice`](super::InUse::set_notice).
#[derive(Clone, Debug)]
pub struct Notice {
    number: u64,
    noticed: Arc<Noticed>,
}

#[derive(Debug, Default)]
struct Noticed {
    /// The most recently reported component number, so that a component that keeps failing doesn't take the lock.
    last: AtomicU64,
    /// The numbers of the reported components, oldest first.
    all: Mutex<VecDeque<u64>>,
}

/// The maximum number of components that get priority in metrics because they need attention. This limits how many real
/// keys a peer can displace by sending bogus ones.
const MAX_NOTICED: usize = 50;

impl Notice {
    /// Reports that the component needs attention. This is cheap enough to call on every failure.
    pub fn notify(&self) {
        if self.noticed.last.swap(self.number, Ordering::Relaxed) == self.number {
            return;
        }
        let mut all = lock(&self.noticed.all);
        all.retain(|number| *number != self.number);
        all.push_back(self.number);
        if all.len() > MAX_NOTICED {
            all.pop_front();
        }
    }
}

/// Components of type `P`, in creation order.
pub(super) struct Order<P> {
    next: AtomicU64,
    parts: Mutex<Numbered<Weak<P>>>,
    noticed: Arc<Noticed>,
}

impl<P> Order<P> {
    pub(super) fn new() -> Self {
        // Numbering starts at 1, because 0 is the initial value of `last`.
        let next = AtomicU64::new(1);
        let parts = Mutex::new(Numbered::new());
        Self { next, parts, noticed: Arc::default() }
    }

    /// Allocates a number for a new component.
    pub(super) fn next(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn notice(&self, number: u64) -> Notice {
        Notice { number, noticed: Arc::clone(&self.noticed) }
    }

    pub(super) fn add(&self, number: u64, part: &Arc<P>) {
        lock(&self.parts).insert_at(number, Arc::downgrade(part));
    }

    pub(super) fn remove(&self, numbers: impl Iterator<Item = u64>) {
        let mut parts = lock(&self.parts);
        numbers.for_each(|number| _ = parts.remove(number));
    }

    /// Returns up to `max` components: first those that need attention, then the oldest ones.
    pub(super) fn first(&self, max: usize) -> Vec<Arc<P>> {
        let mut noticed = lock(&self.noticed.all).clone();
        let parts = lock(&self.parts);
        noticed.retain(|number| parts.get(*number).is_some());
        // Components that need attention get at most half of the slots.
        noticed.drain(..noticed.len().saturating_sub(max / 2));
        let others = parts.iter().map(|(number, _)| number);
        let others = others.filter(|number| !noticed.contains(number));
        let numbers = noticed.iter().rev().copied().chain(others).take(max);
        numbers.filter_map(|number| parts.get(number)?.upgrade()).collect()
    }
}
