//! Tracks the metrics that are missing because they can't be read, as opposed to those that are gone.

use mtaio_runtime::Instant;

use super::measure::{Context, Measure};
use super::rule::Rule;
use crate::monitor::collecting::system::{System, Unsupported};
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::{SortedMap, SortedSet};

/// The gaps in a monitor's readings. Only the system's metrics are named, which bounds the maps.
#[derive(Default)]
pub(super) struct Gaps {
    /// The metrics that the latest reading lacks, with the reasons.
    causes: SortedMap<&'static str, Unsupported>,
    /// The latest gap of each metric that has had one.
    latest: SortedMap<&'static str, Gap>,
    /// The metrics whose field the monitor's source has reported at least once.
    supported: SortedSet<&'static str>,
    /// The time of the latest reading that was overdue.
    stall_end: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Gap {
    Open,
    /// It ended with the reading at this time.
    Closed(Instant),
}

impl Gaps {
    /// Adds a reading. `system` is `None` if the monitor has no source.
    pub(super) fn update(&mut self, at: Instant, system: Option<&System>, metrics: &Snapshot) {
        self.causes.clone_from(&metrics.notes.unreadable);
        for (name, cause) in system.into_iter().flat_map(System::metrics) {
            match cause {
                Some(cause) => self.causes.insert(name, cause.clone()),
                None => _ = self.supported.insert(name),
            }
        }
        self.causes.retain(|name, _| metrics.family(name).is_none());

        // If the source has never reported a metric, it was the program's own, and is really gone.
        let was_ours =
            |name| self.supported.contains(name) || metrics.notes.unreadable.contains_key(name);
        for gap in self.latest.values_mut().filter(|gap| **gap == Gap::Open) {
            *gap = Gap::Closed(at);
        }
        for (name, _) in self.causes.iter() {
            if was_ours(*name) {
                self.latest.insert(name, Gap::Open);
            }
        }
    }

    /// Returns why the latest reading lacks a metric that `rule` reads, if it does.
    pub(super) fn cause(&self, rule: &Rule) -> Option<&Unsupported> {
        rule.metrics().find_map(|(name, _)| self.causes.get(name))
    }

    /// Returns whether the system reports this metric, or has a reason not to.
    pub(super) fn is_of_system(&self, name: &str) -> bool {
        self.supported.contains(name) || self.causes.contains_key(name)
    }

    /// Records that the reading at `at` was overdue, which left a gap in all metrics.
    pub(super) const fn end_stall(&mut self, at: Instant) {
        self.stall_end = Some(at);
    }

    /// Returns whether a gap keeps `rule` from seeing all that it should.
    pub(super) fn blind(&self, rule: &Rule, context: &Context<'_>) -> bool {
        let has_gaps = !self.latest.is_empty() || self.stall_end.is_some();
        has_gaps && rule.metrics().any(|(name, measure)| self.hide(name, measure, context))
    }

    fn hide(&self, name: &str, measure: Measure, context: &Context<'_>) -> bool {
        let gap_end = match self.latest.get(name) {
            None => None,
            Some(Gap::Open) => return true,
            Some(Gap::Closed(end)) => Some(*end),
        };
        // The CPU usage needs two readings in a row.
        if gap_end == Some(context.at) && context.metrics.family(name).is_none() {
            return true;
        }
        gap_end
            .max(self.stall_end)
            .is_some_and(|end| measure.lacks_baseline(name, None, end, context))
    }
}
