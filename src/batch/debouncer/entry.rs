//! The state of one key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::agenda::Ticket;
use super::running::Call;
use crate::sync::Signal;

/// A key with an unsaved value or a running call.
pub(super) struct Entry<K, V> {
    /// Identifies the entry, which can thus be found without the key's `Hash` or `Eq`. Its number
    /// changes whenever the entry is listed in the agenda.
    pub(super) ticket: Ticket,
    pub(super) key: Arc<K>,
    pub(super) stage: Stage,
    /// `None` if the value was removed during a call. The entry stays until that ends, so that the
    /// call for a later put can't overlap it.
    pub(super) unsaved: Option<Unsaved<V>>,
    /// Set while the key waits for a retry.
    pub(super) retries: Option<Box<Retries>>,
    /// Whether a flush has covered the key since its last call began, which restarts its backoff.
    pub(super) is_flushed: bool,
    /// Created when a caller first waits for this key alone.
    pub(super) watch: Option<Arc<Watch>>,
}

#[derive(Clone, Copy)]
pub(super) enum Stage {
    /// The key waits for its quiet period or its backoff.
    Waiting,
    /// The key waits for a slot.
    Due,
    Running(Call),
}

impl<K, V> Entry<K, V> {
    pub(super) const fn running(&self) -> Option<Call> {
        if let Stage::Running(call) = self.stage { Some(call) } else { None }
    }

    /// Returns when the quiet period or `max_delay` ends. A retry waits for neither.
    pub(super) fn due(&self) -> Instant {
        let unsaved = self.unsaved.as_ref().filter(|_| self.retries.is_none());
        let due = |unsaved: &Unsaved<V>| Some(unsaved.quiet_end.min(unsaved.unseen?.due_by));
        unsaved.and_then(due).unwrap_or(Instant::ZERO)
    }

    /// Makes the puts so far due. Returns whether the key was waiting, and so has to be queued.
    pub(super) fn flush(&mut self) -> bool {
        self.is_flushed = true;
        if let Some(Unsaved { unseen: Some(unseen), .. }) = &mut self.unsaved {
            unseen.due_by = Instant::ZERO;
        }

        let was_waiting = matches!(self.stage, Stage::Waiting);
        if was_waiting {
            self.stage = Stage::Due;
        }
        was_waiting
    }

    pub(super) fn watch(&mut self) -> Arc<Watch> {
        Arc::clone(self.watch.get_or_insert_with(|| Watch::new(self.ticket.hash)))
    }
}

/// A key's puts that are neither saved nor removed.
pub(super) struct Unsaved<V> {
    pub(super) value: Arc<V>,
    /// The numbers of the oldest and the newest put.
    pub(super) oldest: u64,
    pub(super) newest: u64,
    pub(super) quiet_end: Instant,
    pub(super) unseen: Option<Unseen>,
}

/// The oldest put that no call has seen.
#[derive(Clone, Copy)]
pub(super) struct Unseen {
    pub(super) number: u64,
    /// When it is due although the key keeps changing.
    pub(super) due_by: Instant,
}

/// The backoff of a key whose calls fail.
#[derive(Clone, Copy, Default)]
pub(super) struct Retries {
    pub(super) failures: u64,
    /// `None` stands for the backoff's first delay.
    pub(super) next_delay: Option<Duration>,
}

/// Connects a key with the callers that wait for this key alone, and outlives its entry.
pub(super) struct Watch {
    pub(super) hash: u64,
    /// Wakes the callers when a call has ended, the value is removed, or the timer task is gone.
    pub(super) changed: Signal,
    /// The number of the newest put that was saved.
    saved: AtomicU64,
}

impl Watch {
    pub(super) fn new(hash: u64) -> Arc<Self> {
        Arc::new(Self { hash, changed: Signal::new(), saved: AtomicU64::new(0) })
    }

    /// Returns whether the value of the put with this number, or a newer one, was saved.
    pub(super) fn has_saved(&self, put: u64) -> bool {
        self.saved.load(Ordering::Acquire) >= put
    }

    pub(super) fn mark_saved(&self, put: u64) {
        self.saved.store(put, Ordering::Release);
    }
}
