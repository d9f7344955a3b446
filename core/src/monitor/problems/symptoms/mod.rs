//! Symptoms: failures and hangs that the live page lists, but that a health check doesn't get.
//!
//! They are derived from the metrics by name, so that they cover the components of other crates too.
//! The server derives them, because a tab that was just opened has too little history to see a hang.

mod checks;
mod failures;
mod sum;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use mtaio_runtime::{Instant, RandomKeys};

use self::checks::{CHECKS, Check, Test};
use self::failures::{FailedRuns, FailureRate};
use super::problem::Problem;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::metrics::snapshot::{Labels, Snapshot};
use crate::sync::Shrink;

/// Work must make no progress for this long. Failures are forgotten after the same time.
const PATIENCE: Duration = Duration::from_secs(300);

/// Symptoms take minutes to appear, so readings that follow each other more closely are skipped.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// Follows each check of each component across readings.
#[derive(Default)]
pub(crate) struct Symptoms {
    /// The time of the last reading that wasn't skipped.
    last: Option<Instant>,
    /// By the check's index, and the component's labels.
    known: HashMap<(usize, Labels), Course, RandomKeys>,
    /// The result of that reading, most urgent first.
    pub(crate) found: Vec<Problem>,
}

/// The state of one check for one component. Each [`Test`] uses its own part.
#[derive(Default)]
struct Course {
    /// The time of the last reading that had the component.
    seen: Option<Instant>,
    rate: Option<FailureRate>,
    runs: FailedRuns,
    stall: Option<Stall>,
}

/// A time in which work has been waiting, and none was done.
struct Stall {
    since: Instant,
    waiting: f64,
    done: f64,
}

impl Symptoms {
    pub(super) fn update(&mut self, now: Instant, metrics: &Snapshot) {
        if self.last.is_some_and(|last| now - last < MIN_INTERVAL) {
            return;
        }
        self.last = Some(now);

        self.found.clear();
        for (index, check) in CHECKS.iter().enumerate() {
            for (labels, numbers) in sum::by_component(metrics, &check.test.sums()) {
                let course = self.known.entry((index, labels.clone())).or_default();
                if let Some(symptom) = course.update(check, now, numbers) {
                    let metric = check.test.sums()[0].metrics[0].into();
                    self.found.push(Problem { labels, metric, ..symptom });
                }
            }
        }
        self.found.sort_by_key(|symptom| Reverse(symptom.severity));

        self.known.retain(|_, course| course.seen == Some(now));
        self.known.shrink_after_peak();
    }
}

impl Course {
    /// Records the [sums](Test::sums) of a reading, and returns the symptom if it is present.
    fn update(&mut self, check: &Check, now: Instant, numbers: [f64; 3]) -> Option<Problem> {
        let previous = self.seen.replace(now);
        let symptom = Problem::new(check.severity, check.text);

        match check.test {
            Test::Fails { above, .. } => self.fails(symptom, now, numbers, above),
            Test::Rejects { above, .. } => {
                let [rejected, total, len] = numbers;
                // A queue for one item coalesces wakeups by rejecting them.
                let severity = if len > 1.0 { check.severity } else { Severity::Info };
                self.fails(Problem { severity, ..symptom }, now, [rejected, total, 0.0], above)
            }
            Test::RunsFail { .. } => {
                let [runs, failures, _] = numbers;
                let (since, count) = self.runs.update(previous, runs, failures)?;
                // A single failure says little about the next run.
                let severity = if count > 1.0 { check.severity } else { Severity::Info };
                Some(Problem {
                    severity,
                    since,
                    ..symptom.detail(format_args!("{count} in a row"))
                })
            }
            Test::Stalls { done: progress, .. } => {
                // Without a counter, nothing says what has happened in a gap between readings.
                let is_gap = previous.is_some_and(|previous| now - previous >= PATIENCE);
                self.stall.take_if(|_| is_gap && progress.metrics.is_empty());

                let [waiting, done, _] = numbers;
                Some(symptom.began(self.stalled(now, waiting, done)?.since).detail(waiting))
            }
            Test::PilesUp { min_new, .. } => {
                let [live, started, _] = numbers;
                let stall = self.stalled(now, live, started - live)?;
                (live - stall.waiting >= min_new).then(|| symptom.began(stall.since).detail(live))
            }
            Test::Hangs { .. } => {
                let age = Duration::try_from_secs_f64(numbers[0]).ok()?;
                (age >= PATIENCE).then(|| symptom.began(now - age))
            }
        }
    }

    fn fails(
        &mut self,
        symptom: Problem,
        now: Instant,
        [failures, total, backlog]: [f64; 3],
        bound: f64,
    ) -> Option<Problem> {
        let rate = self.rate.get_or_insert_with(|| FailureRate::new(now, failures, total));
        let (since, share) = rate.update(now, failures, total, backlog, bound)?;
        Some(symptom.began(since).detail(format_args!("{:.0} %", share * 100.0)))
    }

    /// Returns the current stall once it has lasted for `PATIENCE`.
    fn stalled(&mut self, now: Instant, waiting: f64, done: f64) -> Option<&Stall> {
        let stall = self.stall.take().filter(|stall| stall.done == done);
        self.stall = (waiting > 0.0).then(|| stall.unwrap_or(Stall { since: now, waiting, done }));
        self.stall.as_ref().filter(|stall| now - stall.since >= PATIENCE)
    }
}
