//! The state of one key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use mtaio_runtime::Instant;

use super::running::Call;
use crate::sync::Signal;

/// A key with an unsaved value or a running call.
pub(super) struct Entry<K, V> {
    pub(super) key: Arc<K>,
    pub(super) watch: Arc<Watch>,
    /// `None` if the value was removed during a call. The entry stays until that ends, so that the
    /// call for a later put can't overlap it.
    pub(super) unsaved: Option<Unsaved<V>>,
    pub(super) running: Option<Call>,
}

impl<K, V> Entry<K, V> {
    pub(super) fn has(&self, watch: &Watch) -> bool {
        std::ptr::eq(&*self.watch, watch)
    }
}

/// A key's puts that are neither saved nor removed.
pub(super) struct Unsaved<V> {
    pub(super) value: Arc<V>,
    pub(super) newest: Put,
    /// The number of the oldest put.
    pub(super) oldest: u64,
    /// The oldest put that no call has seen.
    pub(super) oldest_unseen: Option<Put>,
    /// The puts up to this number are due, because a flush of this key has covered them.
    pub(super) flushed: u64,
}

impl<V> Unsaved<V> {
    pub(super) const fn new(value: Arc<V>, put: Put) -> Self {
        Self { value, newest: put, oldest: put.number, oldest_unseen: Some(put), flushed: 0 }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Put {
    pub(super) number: u64,
    pub(super) at: Instant,
}

/// Connects a key's task with the callers that wait for this key alone, and outlives the entry.
///
/// Its address identifies the entry, which can thus be found without the key's `Hash` or `Eq`.
pub(super) struct Watch {
    pub(super) hash: u64,
    /// Starts the task and interrupts its waits. Also wakes the callers when a value is saved,
    /// given up or removed, or the task has ended.
    pub(super) changed: Signal,
    /// The number of the newest put that was saved.
    saved: AtomicU64,
    has_task: AtomicBool,
}

impl Watch {
    pub(super) fn new(hash: u64) -> Arc<Self> {
        Arc::new(Self {
            hash,
            changed: Signal::new(),
            saved: AtomicU64::new(0),
            has_task: AtomicBool::new(true),
        })
    }

    /// Waits for the first notification.
    pub(super) async fn started(&self) {
        self.changed.until(|| self.changed.version() > 0).await;
    }

    /// Returns whether the value of the put with this number, or a newer one, was saved.
    pub(super) fn has_saved(&self, put: u64) -> bool {
        self.saved.load(Ordering::Acquire) >= put
    }

    pub(super) fn mark_saved(&self, put: u64) {
        self.saved.store(put, Ordering::Release);
    }

    pub(super) fn has_task(&self) -> bool {
        self.has_task.load(Ordering::Acquire)
    }

    pub(super) fn mark_ended(&self) {
        self.has_task.store(false, Ordering::Release);
    }
}
