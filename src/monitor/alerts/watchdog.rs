//! Runs a reading on a blocking thread, and warns if it is overdue.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use crate::executor::CancellationToken;
use crate::log;
use crate::sync::lock;

/// A reading is overdue after this many intervals, but not before [`MIN_PATIENCE`].
const OVERDUE_INTERVALS: u32 = 3;
const MIN_PATIENCE: Duration = Duration::from_secs(30);

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// A shutdown abandons a reading that has waited this long for a thread. A healthy pool needs less,
/// so a shutdown right after a tick keeps that reading.
const MAX_THREAD_WAIT: Duration = Duration::from_secs(1);

/// Watches the readings of a monitor, one at a time.
pub(super) struct Watchdog {
    patience: Duration,
    /// The earliest time for the next warning.
    next_warning: Instant,
}

impl Watchdog {
    pub(super) fn new(interval: Duration) -> Self {
        let patience = interval.saturating_mul(OVERDUE_INTERVALS).max(MIN_PATIENCE);
        Self { patience, next_warning: Instant::ZERO }
    }

    /// Returns when a reading that is requested at `began` becomes overdue.
    pub(super) fn overdue_at(&self, began: Instant) -> Instant {
        began.saturating_add(self.patience)
    }

    /// Runs `reading`, and returns once it has either finished or will never start.
    pub(super) async fn run<R: Runtime>(
        &mut self,
        rt: &R,
        stop: &CancellationToken,
        reading: impl FnOnce() + Send + 'static,
    ) {
        let began = rt.now();
        // Either a thread takes the reading and runs it, or a shutdown takes it and drops it.
        let queued = Arc::new(Mutex::new(Some(reading)));
        let for_thread = Arc::clone(&queued);
        // This fails if the runtime has shut down, in which case there is no next reading either.
        let finished = rt.unblock(move || {
            let reading = lock(&for_thread).take();
            if let Some(reading) = reading {
                reading();
            }
        });

        let abandoned = pin!(async {
            stop.cancelled().await;
            rt.sleep_until(began.saturating_add(MAX_THREAD_WAIT)).await;
            let reading = lock(&queued).take();
            if reading.is_none() {
                pending::<()>().await;
            }
        });
        let warnings = pin!(self.warn_forever(rt, began, || lock(&queued).is_none()));
        select(finished, select(abandoned, warnings)).await;
    }

    async fn warn_forever(
        &mut self,
        rt: &impl Runtime,
        began: Instant,
        has_thread: impl Fn() -> bool,
    ) {
        let overdue = self.overdue_at(began);
        loop {
            let due = overdue.max(self.next_warning);
            rt.sleep_until(due).await;
            // If the clock lags behind the timers, this loop must not spin.
            let now = rt.now().max(due);
            self.next_warning = now.saturating_add(WARNING_INTERVAL);
            log::reading_overdue(now - began, has_thread());
        }
    }
}
