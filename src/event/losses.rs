use std::sync::atomic::{AtomicU64, Ordering};

use super::counts::Counts;
use super::event::AnyEvent;
use crate::log;

/// Counts and logs the events that an emitter's buffers and cancelled emits lose.
///
/// The counts are per event name and not per buffer, so that many subscribers can't flood the log.
#[derive(Default)]
pub(super) struct Losses {
    overflowed: AtomicU64,
    overflows: Counts<String>,
    /// Subscribers that were dropped with unread events, by the name of the oldest event.
    abandoned: Counts<String>,
    cancelled: Counts<String>,
}

impl Losses {
    /// Records that a full buffer dropped `event`, or an older one to make room for it.
    #[cold]
    pub(super) fn on_overflow(&self, event: &AnyEvent) {
        self.overflowed.fetch_add(1, Ordering::Relaxed);
        if let Some(count) = self.overflows.add_name(event.name()) {
            log::events_overflowed(event.name(), count);
        }
    }

    /// Records that a subscriber was dropped with `unread` events.
    #[cold]
    pub(super) fn on_unread(&self, oldest: &AnyEvent, unread: usize) {
        if let Some(count) = self.abandoned.add_name(oldest.name()) {
            log::events_unread(oldest.name(), unread, count);
        }
    }

    /// Records that an emit was dropped before all of its handlers had finished.
    #[cold]
    pub(super) fn on_cancel(&self, event: &AnyEvent) {
        if let Some(count) = self.cancelled.add_name(event.name()) {
            log::emit_cancelled(event.name(), count);
        }
    }

    pub(super) fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }
}
