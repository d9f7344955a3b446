//! The share of a run's workers that overdue priorities may take from higher ones.
//!
//! A store lets priorities take turns job by job, but it doesn't know how long jobs run: slow jobs would soon hold every
//! worker. So each take carries a [quota](QueueInfo::overdue_quota), which keeps a priority at an eighth of the running jobs.
//! With fewer than eight jobs running, one is too many, so the priority also pauses between its jobs.
//!
//! The store doesn't keep these counts, because they would go stale while an older release shares
//! the queue.

use std::time::Duration;

use mtaio_runtime::Instant;

use crate::store::{Priority, QueueInfo};

/// An overdue priority gets one in this many running jobs.
const SHARE: u32 = 8;

pub(super) struct PriorityQuotas([Share; 2]);

struct Share {
    priority: Priority,
    running: usize,
    paused_until: Instant,
}

impl PriorityQuotas {
    pub(super) fn new() -> Self {
        let share = |priority| Share { priority, running: 0, paused_until: Instant::ZERO };
        Self([Priority::Normal, Priority::Low].map(share))
    }

    fn of(&mut self, priority: Priority) -> Option<&mut Share> {
        self.0.iter_mut().find(|share| share.priority == priority)
    }

    pub(super) fn started(&mut self, priority: Priority) {
        if let Some(share) = self.of(priority) {
            share.running += 1;
        }
    }

    /// Records the end of an attempt that ran for `time`, as one of `busy` jobs.
    pub(super) fn ended(
        &mut self,
        info: &QueueInfo,
        priority: Priority,
        time: Duration,
        busy: usize,
        now: Instant,
    ) {
        let Some(share) = self.of(priority) else { return };
        let busy = u32::try_from(busy).unwrap_or(SHARE).clamp(1, SHARE);
        let pause =
            (time.saturating_mul(SHARE - busy) / busy).min(info.group_limits.max_priority_wait);
        share.running -= 1;
        share.paused_until = share.paused_until.max(now.saturating_add(pause));
    }

    /// Returns the settings for a take by a run that has had `busy` jobs since the last one.
    pub(super) fn with_quotas(&self, info: &QueueInfo, busy: usize, now: Instant) -> QueueInfo {
        let mut info = info.clone();
        let jobs = (busy / SHARE as usize).max(1);
        for Share { priority, running, paused_until } in &self.0 {
            let quota = if now < *paused_until { 0 } else { jobs.saturating_sub(*running) };
            info.set_overdue_quota(*priority, quota as u64);
        }
        info
    }
}
