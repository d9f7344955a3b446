//! A debouncer by hand. It has no tasks, so it can't be shared, and saves one key at a time.

use std::collections::HashMap;
use std::time::Duration;

use tokio_util::time::{DelayQueue, delay_queue};

/// Longer than any round, so that only a flush saves a key.
pub(crate) const QUIET: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct ByHand {
    pub(crate) values: HashMap<u64, (u64, delay_queue::Key)>,
    pub(crate) timers: DelayQueue<u64>,
}

impl ByHand {
    pub(crate) fn put(&mut self, key: u64, value: u64) {
        if let Some((stored, timer)) = self.values.get_mut(&key) {
            *stored = value;
            self.timers.reset(timer, QUIET);
        } else {
            self.values.insert(key, (value, self.timers.insert(key, QUIET)));
        }
    }
}
