//! Tracks the keys that each flush waits for.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::sync::Numbered;

pub(super) struct Flushes<K>(Numbered<Flushing<K>>);

pub(super) struct Flushing<K> {
    pub(super) last_put: u64,
    /// The number of keys that still need a call for a covered put.
    pub(super) waiting: usize,
    /// The keys whose covered value met a `GiveUp`, by their oldest unsaved put.
    pub(super) given_up: BTreeMap<u64, Arc<K>>,
}

impl<K> Flushes<K> {
    pub(super) const fn new() -> Self {
        Self(Numbered::new())
    }

    pub(super) fn begin(&mut self, flush: Flushing<K>) -> u64 {
        self.0.insert(flush)
    }

    pub(super) fn get(&self, flush: u64) -> Option<&Flushing<K>> {
        self.0.get(flush)
    }

    pub(super) fn end(&mut self, flush: u64) -> Option<Flushing<K>> {
        self.0.remove(flush)
    }

    /// Records that a key's puts from `oldest` on need no further call, except from `newer` on.
    /// `given_up` is the key if the reason is a `GiveUp`.
    pub(super) fn advance(&mut self, oldest: u64, newer: Option<u64>, given_up: Option<&Arc<K>>) {
        for (_, flush) in self.0.iter_mut() {
            let is_covered = |put| put <= flush.last_put;
            if is_covered(oldest) && !newer.is_some_and(is_covered) {
                flush.waiting -= 1;
                flush.given_up.extend(given_up.map(|key| (oldest, Arc::clone(key))));
            }
        }
    }

    pub(super) fn forget_given_up(&mut self, oldest: u64) {
        for (_, flush) in self.0.iter_mut() {
            flush.given_up.remove(&oldest);
        }
    }
}
