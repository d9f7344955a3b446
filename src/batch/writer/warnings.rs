//! Limits the warnings about lost items, without leaving any item out.
//!
//! Losses that come too soon after a warning are logged when the interval ends, or when the writer
//! stops. Only the task logs, since a put may be running inside a `tracing` subscriber.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::error::Cause;
use super::receipt::Losses;
use crate::log;

/// The shortest time between two warnings of one kind.
pub(super) const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Warnings {
    rejections: Logged,
    discards: Logged,
}

/// When the task looks for warnings.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    Running(Instant),
    /// This is the last chance, so nothing is postponed.
    Stopping,
}

/// The limit on the throughput of a writer whose sink is healthy.
pub(super) struct Ceiling {
    pub(super) max_size: usize,
    pub(super) call_time: Duration,
}

/// The warnings that are due. Log them outside the lock.
#[must_use]
pub(super) struct Due {
    /// The total.
    rejected: Option<u64>,
    /// Set if puts have outrun a healthy sink.
    ceiling: Option<Ceiling>,
    /// The items since the last warning, the total, and the last cause.
    discarded: Option<(u64, u64, Cause)>,
    /// When a warning that had to be postponed is due.
    next: Option<Instant>,
}

impl Warnings {
    pub(super) const fn logged_rejections(&self) -> u64 {
        self.rejections.total
    }

    pub(super) fn take_due(
        &mut self,
        moment: Moment,
        rejected: u64,
        losses: &Losses,
        ceiling: Option<Ceiling>,
    ) -> Due {
        let rejections = self.rejections.take(moment, rejected);
        let discards = self.discards.take(moment, losses.discarded);

        // One discard alone sets no timer. If the writer ships logs to a sink that rejects them
        // all, that item is the last warning itself, and the warnings would never end.
        let postponed = [
            self.rejections.postponed_until(rejected),
            self.discards.postponed_until(losses.discarded.saturating_sub(1)),
        ];

        Due {
            rejected: rejections.map(|_| rejected),
            ceiling,
            discarded: discards
                .and_then(|new| Some((new, losses.discarded, losses.cause.clone()?))),
            next: postponed.into_iter().flatten().min(),
        }
    }
}

impl Due {
    /// Logs the warnings, and returns when the next one is due.
    pub(super) fn log(self, writer: Option<&str>) -> Option<Instant> {
        if let Some((items, total, cause)) = self.discarded {
            log::batch_discarded(writer, items, total, &*cause);
        }
        match (self.rejected, self.ceiling) {
            (Some(total), Some(Ceiling { max_size, call_time })) => {
                log::batch_writer_outrun(writer, total, max_size, call_time);
            }
            (Some(total), None) => log::batch_items_rejected(writer, total),
            (None, _) => {}
        }
        self.next
    }
}

/// How much of a counter has been logged.
#[derive(Default)]
struct Logged {
    total: u64,
    /// The earliest time for the next warning, once there has been one.
    quiet_until: Option<Instant>,
}

impl Logged {
    fn postponed_until(&self, total: u64) -> Option<Instant> {
        self.quiet_until.filter(|_| total > self.total)
    }

    /// If a warning is due, counts `total` as logged, and returns how much of it is new.
    fn take(&mut self, moment: Moment, total: u64) -> Option<u64> {
        if total <= self.total {
            return None;
        }
        if let Moment::Running(now) = moment {
            if self.quiet_until.is_some_and(|end| now < end) {
                return None;
            }
            self.quiet_until = Some(now + LOG_INTERVAL);
        }

        let new = total - self.total;
        self.total = total;
        Some(new)
    }
}
