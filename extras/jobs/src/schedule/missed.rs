//! Finds the runs that are due but that no instance has pushed, and decides which ones to skip.

use std::time::{Duration, SystemTime};

use mtaio_runtime::RuntimeExt;

use super::Overlap;
use super::calendar::{Calendar, utc};
use super::control::run_id;
use crate::log;
use crate::queue::Shared;
use crate::store::{Detail, StoreError};

/// How many runs one outage can add to the queue.
const MAX_RUNS: usize = 10_000;

/// A longer gap is taken for a wrong clock, such as one with the wrong year.
const MAX_GAP: Duration = Duration::from_hours(45 * 24);

/// The count stops here, since each run takes a search of the calendar.
const MAX_COUNT: usize = 100_000;

/// The most ids that a store looks up in one call.
const PAGE: usize = 1_000;

/// Returns how long to remember a run's id, so that catching up can't repeat the run. That takes at
/// most a hundredth of the ids that the queue remembers.
pub(super) fn reach(max_ids: u64, interval: Duration) -> Duration {
    let runs = (max_ids / 100).min(MAX_RUNS as u64);
    interval.saturating_mul(runs as u32).min(MAX_GAP).max(interval)
}

/// Consecutive runs that were missed.
pub(super) struct Missed {
    /// No run up to this time is missing.
    pub(super) after: SystemTime,
    /// The latest [`MAX_COUNT`] runs, latest first.
    times: Vec<SystemTime>,
}

impl Missed {
    pub(super) fn only(run: SystemTime) -> Self {
        Self { after: run.checked_sub(Duration::from_secs(1)).unwrap_or(run), times: vec![run] }
    }

    /// Finds the runs after `done` and up to `now` that follow the latest run in the store.
    ///
    /// Runs are pushed in order. So an unknown id before a known one was forgotten, not missed.
    pub(super) async fn find(
        queue: &Shared,
        schedule: &str,
        calendar: &Calendar,
        done: SystemTime,
        now: SystemTime,
    ) -> Result<Self, StoreError> {
        let mut due = calendar.backwards(now).take_while(|time| *time > done).take(MAX_COUNT);
        let mut times = Vec::new();
        loop {
            let page: Vec<_> = due.by_ref().take(PAGE).collect();
            if page.is_empty() {
                return Ok(Self { after: done, times });
            }

            let ids = page.iter().map(|time| run_id(schedule, *time)).collect();
            let runs = queue.store.find(&queue.info, ids, Detail::Summary).await?;
            for (time, run) in page.into_iter().zip(runs) {
                if run.is_some() {
                    return Ok(Self { after: time, times });
                }
                times.push(time);
            }
            // The memory store replies without yielding.
            queue.info.rt.yield_now().await;
        }
    }

    /// Removes the runs to push, and returns them in order. The remaining ones are to be skipped.
    pub(super) fn take_wanted(
        &mut self,
        calendar: &Calendar,
        overlap: Overlap,
        skip_after: Option<Duration>,
        now: SystemTime,
    ) -> Vec<SystemTime> {
        let late = |time: SystemTime| now.duration_since(time).unwrap_or_default();
        let is_plausible = calendar.next(self.after).is_some_and(|first| late(first) <= MAX_GAP);
        let limit = if overlap == Overlap::Queue && is_plausible { MAX_RUNS } else { 1 };

        let is_timely = |time: &&SystemTime| skip_after.is_none_or(|limit| late(**time) <= limit);
        let wanted = self.times.iter().take(limit).take_while(is_timely).count();
        self.times.drain(..wanted).rev().collect()
    }

    /// Returns the time of the last run, or [`after`](Self::after) if there is none.
    pub(super) fn end(&self) -> SystemTime {
        self.times.first().copied().unwrap_or(self.after)
    }

    /// Logs and counts the runs as skipped, except for those up to `reported`.
    pub(super) fn report(
        &self,
        queue: &Shared,
        schedule: &str,
        calendar: &Calendar,
        reported: Option<SystemTime>,
    ) {
        let after = reported.map_or(self.after, |reported| reported.max(self.after));
        let runs = self.times.partition_point(|time| *time > after) as u64;
        if let Some(first) = calendar.next(after).filter(|_| runs > 0) {
            log::schedule_skipped(queue.info.name(), schedule, runs, &utc(first), &utc(self.end()));
            queue.schedule_skipped(runs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 60 * 60;

    #[test]
    fn ids_are_remembered_as_far_as_catching_up_reaches() {
        for (max_ids, interval, expected) in [
            (1_000_000, 1, 10_000),
            (100_000_000, 1, 10_000),
            (1_000, 60, 600),
            (50, 60, 60),
            (1_000_000, DAY, 45 * DAY),
            (1_000_000, 365 * DAY, 365 * DAY),
        ] {
            assert_eq!(reach(max_ids, Duration::from_secs(interval)).as_secs(), expected);
        }
    }
}
