//! Notices calls that hang. Each put checks for them, so that a call needs no timer.

use std::collections::BTreeMap;
use std::time::Duration;

use mtaio_runtime::Instant;

use crate::sync::Numbered;

/// After this long, a call is suspected of hanging.
const HUNG_AFTER: Duration = Duration::from_mins(5);

/// When each running call began, oldest first.
#[derive(Default)]
pub(super) struct RunningCalls {
    /// The calls that were reported as hung.
    hung: BTreeMap<u64, Instant>,
    others: Numbered<Instant>,
}

/// A running call.
#[derive(Clone, Copy)]
pub(super) struct Call {
    /// The number of the put whose value it has.
    pub(super) put: u64,
    id: u64,
}

impl RunningCalls {
    pub(super) fn begin(&mut self, put: u64, now: Instant) -> Call {
        Call { put, id: self.others.insert(now) }
    }

    pub(super) fn end(&mut self, call: Call) {
        if self.others.remove(call.id).is_none() {
            self.hung.remove(&call.id);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.hung.len() + self.others.len()
    }

    /// Returns when the oldest call began.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.hung.values().next().or_else(|| Some(self.others.first()?.1)).copied()
    }

    /// Marks the calls that are newly suspected of hanging, and returns the age of the oldest.
    pub(super) fn take_hung(&mut self, now: Instant) -> Option<Duration> {
        let mut oldest = None;
        while let Some((id, &began)) = self.others.first() {
            let age = now.saturating_duration_since(began);
            if age < HUNG_AFTER {
                break;
            }

            oldest.get_or_insert(age);
            self.others.remove(id);
            self.hung.insert(id, began);
        }
        oldest
    }
}
