//! The buckets of a rate limiter's keys.
//!
//! A key's bucket holds its fetched tokens, its pause and its local fallback. If each request got a
//! new one, an outage would admit every request.
//!
//! A plan isn't part of its bucket's name, or each change of plan would grant a full burst.
//!
//! The server doesn't store a bucket's rate, because earlier releases refuse a further field. So a
//! request with a faster plan refills the bucket at that rate. The key's expiry reveals the rate,
//! but a bucket that kept to it would lock a downgraded key out for hours.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use mtaio::ConfigError;
use mtaio_runtime::{Instant, Runtime};
use parking_lot::Mutex;

use super::bucket::Bucket;

/// Keys may come from remote clients.
const MAX_KEYS: usize = 100_000;

/// An idle key is removed by the second sweep after its last use.
const SWEEP_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Keys(Mutex<State>);

#[derive(Default)]
struct State {
    entries: BTreeMap<String, Entry>,
    next_sweep: Option<Instant>,
}

struct Entry {
    bucket: Arc<Bucket>,
    /// Whether it was looked up since the last sweep.
    was_used: bool,
}

impl Keys {
    /// Returns the bucket of the subkey `name` of `parent`.
    pub(super) fn bucket(
        &self,
        parent: &Arc<Bucket>,
        name: &str,
    ) -> Result<Arc<Bucket>, ConfigError> {
        let server = parent.server.for_key(name)?;
        self.sweep_if_due(server.runtime().now());
        if let Some(known) = self.0.lock().get(server.key()) {
            return Ok(known);
        }

        let mut new = Bucket::new(server, parent.settings)?;
        let mut state = self.0.lock();
        if let Some(known) = state.get(new.server.key()) {
            return Ok(known);
        }
        if state.entries.len() >= MAX_KEYS {
            new.fallback_owner = Some(Arc::clone(parent));
            return Ok(Arc::new(new));
        }

        let bucket = Arc::new(new);
        let entry = Entry { bucket: Arc::clone(&bucket), was_used: true };
        state.entries.insert(bucket.server.key().to_owned(), entry);
        Ok(bucket)
    }

    pub(super) fn all(&self) -> Vec<Arc<Bucket>> {
        self.0.lock().entries.values().map(|entry| Arc::clone(&entry.bucket)).collect()
    }

    fn sweep_if_due(&self, now: Instant) {
        // A bucket reads the runtime's clock, which is user code, so ask it without the lock.
        let mut idle = self.0.lock().start_sweep(now);
        idle.retain(|bucket| !bucket.is_in_use());

        for bucket in idle {
            let mut state = self.0.lock();
            let key = bucket.server.key();
            if state.entries.get(key).is_some_and(|entry| !entry.was_used) {
                state.entries.remove(key);
            }
        }
    }
}

impl State {
    fn get(&mut self, key: &str) -> Option<Arc<Bucket>> {
        let entry = self.entries.get_mut(key)?;
        entry.was_used = true;
        Some(Arc::clone(&entry.bucket))
    }

    /// If a sweep is due, returns the buckets that have had no lookup since the last one, and have
    /// no handle.
    fn start_sweep(&mut self, now: Instant) -> Vec<Arc<Bucket>> {
        let mut idle = Vec::new();
        if self.next_sweep.is_some_and(|due| now < due) {
            return idle;
        }

        self.next_sweep = Some(now.saturating_add(SWEEP_PERIOD));
        for Entry { bucket, was_used } in self.entries.values_mut() {
            if !mem::take(was_used) && Arc::strong_count(bucket) == 1 {
                idle.push(Arc::clone(bucket));
            }
        }
        idle
    }
}
