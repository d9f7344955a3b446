//! Decides how long a background refresh may run before it counts as hung.
//!
//! A refresh has no caller that could time out. So it gets a timeout of its own, which doubles for
//! its key each time it is reached. That lets a refresh finish that is only slow.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::config::MAX_DURATION;
use crate::sync::lock;

/// The timeout of a key whose refreshes have never reached it.
const MIN_TIMEOUT: Duration = Duration::from_mins(1);

/// How many keys can have a longer timeout. A key that loses its place starts again.
const MAX_KEYS: usize = 65_536;

/// The timeouts that have been doubled, by key hash. Keys with the same hash share one.
pub(super) struct RefreshTimeouts {
    first: Duration,
    doubled: Mutex<BTreeMap<u32, Duration>>,
}

impl RefreshTimeouts {
    pub(super) fn new(first: Duration) -> Self {
        Self { first: first.max(MIN_TIMEOUT), doubled: Mutex::default() }
    }

    pub(super) fn get(&self, hash: u32) -> Duration {
        lock(&self.doubled).get(&hash).copied().unwrap_or(self.first)
    }

    /// Records that a refresh was dropped at `timeout`.
    pub(super) fn record_timeout(&self, hash: u32, timeout: Duration) {
        let mut doubled = lock(&self.doubled);
        if doubled.len() >= MAX_KEYS && !doubled.contains_key(&hash) {
            doubled.pop_first();
        }
        doubled.insert(hash, timeout.saturating_mul(2).min(MAX_DURATION));
    }

    /// Records that a refresh ended by itself. A key that is still slow keeps its timeout, so that
    /// its next refresh isn't dropped again.
    pub(super) fn record_end(&self, hash: u32, took: Duration) {
        if took < self.first {
            lock(&self.doubled).remove(&hash);
        }
    }
}
