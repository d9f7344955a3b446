//! Keeps an instance whose wall clock is ahead of the store's from pushing runs early.
//!
//! Only a job that was taken reveals the store's time. A schedule takes its registration when it
//! starts and after it has pushed a run. In between, the monotonic clock carries that time forward.

use std::time::{Duration, SystemTime};

use mtaio::__private::LogLimit;
use mtaio_runtime::{Instant, Runtime};

use crate::log;
use crate::store::{QueueInfo, Started};

/// How far the clock may be ahead before it is corrected, since clocks always differ.
const TOLERANCE: Duration = Duration::from_secs(1);

/// How far the clock may be ahead without a warning.
const MAX_QUIET_LEAD: Duration = Duration::from_mins(1);

/// How long a reading may hold a run back, since the store's clock may be the one that is wrong.
const MAX_READING_AGE: Duration = Duration::from_mins(1);

/// The minimum time between two warnings of one schedule.
const LOG_INTERVAL: Duration = Duration::from_hours(1);

/// The earlier one of this instance's wall clock and the store's.
pub(super) struct Clock {
    reading: Option<Reading>,
    log_limit: LogLimit,
}

struct Reading {
    store_time: SystemTime,
    sent_at: Instant,
    /// How far the wall clock was ahead when the reply arrived.
    lead: Duration,
}

impl Clock {
    pub(super) const fn new() -> Self {
        Self { reading: None, log_limit: LogLimit::new(LOG_INTERVAL) }
    }

    /// Records the store's time from the reply to a take.
    ///
    /// Read `sent_at` before the take is sent. A stall or a slow link then only makes the store's
    /// time seem later, so neither can delay a run or cause a warning.
    pub(super) fn record(
        &mut self,
        queue: &QueueInfo,
        schedule: &str,
        sent_at: Instant,
        taken: &[Started],
    ) {
        let times = taken.iter().filter_map(|job| job.pushed_at?.checked_add(job.age));
        let Some(store_time) = times.max() else { return };

        let lead = lead_over(store_time, sent_at, &queue.rt);
        self.reading = Some(Reading { store_time, sent_at, lead });

        if lead > MAX_QUIET_LEAD && self.log_limit.admits(queue.rt.now()) {
            log::schedule_clock_ahead(queue.name(), schedule, lead);
        }
    }

    pub(super) fn now(&self, rt: &impl Runtime) -> SystemTime {
        let wall = rt.wall_clock();
        let store = self.reading.as_ref().and_then(|it| carried(it.store_time, it.sent_at, rt));
        store
            .filter(|store| wall.duration_since(*store).is_ok_and(|lead| lead > TOLERANCE))
            .unwrap_or(wall)
    }

    /// Whether the wall clock seems ahead, and a new reading must confirm that. The monotonic
    /// clock may just have stopped while the machine slept.
    pub(super) fn is_in_doubt(&self, rt: &impl Runtime) -> bool {
        self.reading.as_ref().is_some_and(|reading| {
            let lead = lead_over(reading.store_time, reading.sent_at, rt);
            let is_old = rt.now() - reading.sent_at > MAX_READING_AGE;
            lead > TOLERANCE && (is_old || lead > reading.lead + TOLERANCE)
        })
    }
}

/// Returns the present time of a clock that showed `time` at `instant`.
fn carried(time: SystemTime, instant: Instant, rt: &impl Runtime) -> Option<SystemTime> {
    time.checked_add(rt.now() - instant)
}

/// Returns how far the wall clock is ahead of a clock that showed `time` at `instant`.
fn lead_over(time: SystemTime, instant: Instant, rt: &impl Runtime) -> Duration {
    // The wall clock is read first, so that a stall in between can't look like a lead.
    let wall = rt.wall_clock();
    carried(time, instant, rt).and_then(|it| wall.duration_since(it).ok()).unwrap_or_default()
}
