use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use mtaio::observable::Observable;

use super::info::QueueInfo;
use crate::sync::lock;

/// Wakes this process's workers when a queue changes. Holds a version number for each queue that has been used.
#[derive(Default)]
pub(super) struct Signals(Mutex<HashMap<Arc<str>, Observable<u64>>>);

impl Signals {
    /// Records that the queue has reached this version.
    pub(super) fn set(&self, queue: &QueueInfo, version: u64) {
        let signal = self.of(queue);
        if signal.get() < version {
            // Another caller may have set a higher version in the meantime.
            signal.update(|latest| *latest = version.max(*latest));
        }
    }

    /// Waits for a version after `since`.
    pub(super) async fn after(&self, queue: &QueueInfo, since: u64) {
        let signal = self.of(queue);
        let mut watch = signal.watch();
        while signal.get() <= since {
            if watch.changed().await.is_none() {
                return;
            }
        }
    }

    fn of(&self, queue: &QueueInfo) -> Observable<u64> {
        lock(&self.0).entry(Arc::clone(&queue.name)).or_insert_with(|| Observable::new(0)).clone()
    }
}
