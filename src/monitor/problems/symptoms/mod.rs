//! Symptoms: failures and hangs that the live page lists, but that a health check doesn't get.
//!
//! They are derived from the metrics by name, so that they cover the components of other crates too.
//! The server derives them, because a tab that was just opened has too little history to see a hang.

mod checks;
mod course;
mod failures;
mod sum;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use mtaio_runtime::__private::RandomKeys;
use mtaio_runtime::Instant;

use self::checks::CHECKS;
use self::course::Course;
use super::problem::Problem;
use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::{Shrink, sort_by_key};

/// Work must make no progress for this long. Failures are forgotten after the same time.
const PATIENCE: Duration = Duration::from_mins(5);

/// Symptoms take minutes to appear, so readings that follow each other more closely are skipped.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// Follows each check of each component across readings.
#[derive(Default)]
pub(crate) struct Symptoms {
    /// The time of the last reading that wasn't skipped.
    last: Option<Instant>,
    /// By the check's index, and the component's labels.
    known: HashMap<(usize, Labels), Known, RandomKeys>,
    /// The result of that reading, most urgent first.
    pub(crate) found: Vec<Problem>,
}

/// One check of one component.
struct Known {
    /// The time of the last reading that had the component.
    seen: Option<Instant>,
    course: Course,
}

impl Symptoms {
    pub(super) fn update(&mut self, now: Instant, metrics: &Snapshot) {
        if self.last.is_some_and(|last| now - last < MIN_INTERVAL) {
            return;
        }
        self.last = Some(now);

        self.found.clear();
        for (index, check) in CHECKS.iter().enumerate() {
            let (required, others) = check.test.sums();
            for (labels, component) in sum::by_component(metrics, required, &others) {
                let new = || Known { seen: None, course: Course::new(check.test) };
                let known = self.known.entry((index, labels.clone())).or_insert_with(new);
                let previous = known.seen.replace(now);

                if let Some(symptom) = known.course.update(check, &component, previous, now) {
                    let metric = required.metrics[0].into();
                    self.found.push(Problem { labels, metric, ..symptom });
                }
            }
        }
        sort_by_key(&mut self.found, |symptom| Reverse(symptom.severity));

        self.known.retain(|_, known| known.seen == Some(now));
        self.known.shrink_after_peak();
    }
}
