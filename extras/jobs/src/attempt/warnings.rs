//! Warnings about a queue that wastes its workers. Each is logged once per run, since it may apply
//! to all of the queue's jobs.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio_runtime::Instant;

use crate::log;
use crate::sync::lock;

/// This many rejections within a [`MINUTE`] show that a backlog circles through the workers.
const MANY_REJECTIONS: u32 = 1_000;
const MINUTE: Duration = Duration::from_mins(1);

pub(super) struct Warnings {
    rejections: Mutex<Rejections>,
    has_warned_of_unstored_value: AtomicBool,
}

enum Rejections {
    /// The count of the minute that ends at `until`.
    Counting {
        count: u32,
        until: Instant,
    },
    Warned,
}

impl Warnings {
    pub(super) const fn new() -> Self {
        Self {
            rejections: Mutex::new(Rejections::Counting { count: 0, until: Instant::ZERO }),
            has_warned_of_unstored_value: AtomicBool::new(false),
        }
    }

    /// Counts a job that is snoozed because a breaker or limiter has rejected its call.
    pub(super) fn count_rejection(&self, queue: &str, now: Instant, error: &str) {
        if lock(&self.rejections).add(now) {
            log::often_rejected(queue, error);
        }
    }

    /// Warns that a retry will repeat the work whose value couldn't be stored.
    pub(super) fn warn_of_unstored_value(&self, queue: &str, job: &str, error: &str) {
        if !self.has_warned_of_unstored_value.swap(true, Ordering::Relaxed) {
            log::value_unstored(queue, job, error);
        }
    }
}

impl Rejections {
    /// Counts a rejection, and returns whether the warning is due.
    fn add(&mut self, now: Instant) -> bool {
        let Self::Counting { count, until } = self else { return false };
        if now >= *until {
            *count = 0;
            *until = now.saturating_add(MINUTE);
        }
        *count += 1;

        let is_due = *count == MANY_REJECTIONS;
        if is_due {
            *self = Self::Warned;
        }
        is_due
    }
}
