//! Applies one check to one component, reading after reading.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::PATIENCE;
use super::checks::{Check, Test};
use super::failures::{FailedRuns, FailureRate, Outcomes};
use super::sum::Component;
use crate::monitor::alerts::alert::Severity;
use crate::monitor::problems::problem::Problem;

/// What a [`Test`] remembers about a component between readings.
pub(super) enum Course {
    /// `None` before the first reading.
    Rate(Option<FailureRate>),
    Runs(FailedRuns),
    /// `None` while no work is waiting.
    Progress(Option<Stall>),
    Nothing,
}

/// A time in which work has been waiting, and none was done.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    since: Instant,
    waiting: f64,
    done: f64,
}

impl Course {
    pub(super) fn new(test: Test) -> Self {
        match test {
            Test::Fails { .. } | Test::Rejects { .. } => Self::Rate(None),
            Test::RunsFail { .. } => Self::Runs(FailedRuns::default()),
            Test::Stalls { .. } | Test::PilesUp { .. } => Self::Progress(None),
            Test::Hangs { .. } => Self::Nothing,
        }
    }

    /// Records a reading that follows one at `previous`, and returns the symptom if it is present.
    pub(super) fn update(
        &mut self,
        check: &Check,
        component: &Component<'_>,
        previous: Option<Instant>,
        now: Instant,
    ) -> Option<Problem> {
        let read = |sum| component.sum(sum);
        let symptom = Problem::new(check.severity, check.text);

        match (check.test, self) {
            (Test::Fails { failures, total, backlog, above }, Self::Rate(rate)) => {
                let outcomes = Outcomes {
                    failures: read(failures),
                    total: read(total),
                    backlog: read(backlog),
                };
                fails(rate, symptom, now, outcomes, above)
            }
            (Test::Rejects { rejected, total, len, above }, Self::Rate(rate)) => {
                let outcomes =
                    Outcomes { failures: read(rejected), total: read(total), backlog: 0.0 };
                // A queue for one item coalesces wakeups by rejecting them.
                let severity = if read(len) > 1.0 { check.severity } else { Severity::Info };
                fails(rate, Problem { severity, ..symptom }, now, outcomes, above)
            }
            (Test::RunsFail { runs, failures }, Self::Runs(failed)) => {
                let (since, count) = failed.update(previous, read(runs), read(failures))?;
                // A single failure says little about the next run.
                let severity = if count > 1.0 { check.severity } else { Severity::Info };
                let symptom = symptom.detail(format_args!("{count} in a row"));
                Some(Problem { severity, since, ..symptom })
            }
            (Test::Stalls { waiting, done }, Self::Progress(stall)) => {
                // Without a counter, nothing says what has happened in a gap between readings.
                let is_gap = previous.is_some_and(|previous| now - previous >= PATIENCE);
                stall.take_if(|_| is_gap && done.metrics.is_empty());

                let waiting = read(waiting);
                let stall = stalled(stall, now, waiting, read(done))?;
                Some(symptom.began(stall.since).detail(waiting))
            }
            (Test::PilesUp { live, started, min_new }, Self::Progress(stall)) => {
                let live = read(live);
                let stall = stalled(stall, now, live, read(started) - live)?;
                (live - stall.waiting >= min_new).then(|| symptom.began(stall.since).detail(live))
            }
            (Test::Hangs { age }, Self::Nothing) => {
                let age = Duration::try_from_secs_f64(read(age)).ok()?;
                (age >= PATIENCE).then(|| symptom.began(now - age))
            }
            _ => {
                debug_assert!(false, "`new` should give each test its own variant");
                None
            }
        }
    }
}

fn fails(
    rate: &mut Option<FailureRate>,
    symptom: Problem,
    now: Instant,
    outcomes: Outcomes,
    bound: f64,
) -> Option<Problem> {
    let rate = rate.get_or_insert_with(|| FailureRate::new(now, outcomes));
    let (since, share) = rate.update(now, outcomes, bound)?;
    Some(symptom.began(since).detail(format_args!("{:.0} %", share * 100.0)))
}

/// Continues, starts or ends a stall. Returns it once it has lasted for `PATIENCE`.
fn stalled(stall: &mut Option<Stall>, now: Instant, waiting: f64, done: f64) -> Option<Stall> {
    let continued = stall.filter(|stall| stall.done == done);
    *stall = (waiting > 0.0).then(|| continued.unwrap_or(Stall { since: now, waiting, done }));
    stall.filter(|stall| now - stall.since >= PATIENCE)
}
