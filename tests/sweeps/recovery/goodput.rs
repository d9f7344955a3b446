//! Measures how long a service needs to recover.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::Instant;

use super::plan::{Front, Plan};
use super::run;
use crate::support::SECOND;

/// A service must have recovered this many seconds after its disturbance has ended.
pub(super) const TARGET: usize = 60;

/// It must then stay healthy for this many seconds.
const STAY: usize = 60;

/// A slow recovery is followed for this many seconds.
const HORIZON: usize = 600;

/// Goodput is compared over this many seconds.
const WINDOW: usize = 20;

/// Jobs are few, and chance decides on which side of a window's edge they end.
const JOB_WINDOW: usize = 60;

pub(super) struct Recovery {
    /// The time after which the service has 90% of its twin's goodput, and keeps that for a minute,
    /// and at least until the second minute is over. Up to [`TARGET`], it is only an upper bound.
    pub(super) seconds: Option<usize>,
    /// Whether the twin ran and served under 90% of its requests, which makes it easy to match.
    pub(super) has_weak_twin: bool,
}

impl Recovery {
    /// Measures a recovery that takes up to [`HORIZON`]. Short runs come first, since most suffice.
    pub(super) fn of(plan: &Plan) -> Self {
        let runs = [TARGET, 3 * TARGET].into_iter().map(|limit| Self::within(plan, limit));
        let mut recovered = runs.filter(|recovery| recovery.seconds.is_some());
        recovered.next().unwrap_or_else(|| Self::within(plan, HORIZON))
    }

    /// Measures a recovery that takes up to `limit` seconds.
    pub(super) fn within(plan: &Plan, limit: usize) -> Self {
        let horizon = SECOND * (limit + STAY) as u32;
        let record = run::disturbed(plan, horizon);

        // A twin can't serve more requests than arrive, so most services need no second run.
        let is_jobs = plan.front == Front::Jobs;
        let seconds = recovery(&record.served, &record.arrived, WINDOW);
        if !is_jobs && seconds.is_some_and(|seconds| seconds <= TARGET) {
            return Self { seconds, has_weak_twin: false };
        }

        let twin = run::twin(plan, horizon);
        let window = if is_jobs { JOB_WINDOW } else { WINDOW };
        Self {
            seconds: recovery(&record.served, &twin.served, window),
            has_weak_twin: falls_short(&twin.served, &twin.arrived),
        }
    }
}

/// Compares the counts of each second with those of a `reference`.
fn recovery(served: &[u32], reference: &[u32], window: usize) -> Option<usize> {
    let mut healthy_since = 0;
    let windows = served.chunks(window).zip(reference.chunks(window));
    for (end, (served, reference)) in (window..).step_by(window).zip(windows) {
        if falls_short(served, reference) {
            healthy_since = end;
        } else if end >= healthy_since.max(TARGET) + STAY {
            return Some(healthy_since);
        }
    }
    None
}

fn falls_short(served: &[u32], reference: &[u32]) -> bool {
    10 * served.iter().sum::<u32>() < 9 * reference.iter().sum::<u32>()
}

/// Counts events by the second, and ignores those outside its period.
#[derive(Clone)]
pub(super) struct Counts {
    start: Instant,
    seconds: Arc<Mutex<Vec<u32>>>,
}

impl Counts {
    pub(super) fn new(start: Instant, length: Duration) -> Self {
        Self { start, seconds: Arc::new(Mutex::new(vec![0; length.as_secs() as usize])) }
    }

    pub(super) fn add(&self, time: Instant) {
        if time < self.start {
            return;
        }
        let second = (time - self.start).as_secs() as usize;
        if let Some(count) = self.seconds.lock().unwrap().get_mut(second) {
            *count += 1;
        }
    }

    pub(super) fn per_second(&self) -> Vec<u32> {
        self.seconds.lock().unwrap().clone()
    }
}

#[test]
fn a_relapse_in_the_second_minute_delays_the_recovery() {
    let reference = [10; 300];
    let with_dip = |dip: std::ops::Range<usize>, count| {
        let mut served = reference;
        served[dip].fill(count);
        recovery(&served, &reference, WINDOW)
    };

    assert_eq!(with_dip(0..300, 9), Some(0));
    assert_eq!(with_dip(0..40, 0), Some(40));
    assert_eq!(with_dip(100..105, 0), Some(120));
    assert_eq!(with_dip(0..300, 8), None);
}
