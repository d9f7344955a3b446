//! Tracks the series that are missing because their collector panics, as opposed to those that are gone.
//!
//! Only the alerts that need those series are held. Holding whole rules would let one bad collector
//! delay the resolves of every other component that has the same metric.

use std::sync::Arc;

use mtaio_runtime::Instant;

use super::history::PARTS;
use super::measure::{Context, Measure};
use super::rule::Rule;
use crate::monitor::metrics::labels::{ByLabels, Labels};
use crate::monitor::metrics::origin::Origin;
use crate::monitor::metrics::snapshot::Snapshot;
use crate::sync::SortedMap;

/// The latest outage of each collector that has panicked, by its id.
#[derive(Default)]
pub(super) struct Panics(SortedMap<u64, Outage>);

struct Outage {
    /// The series of the collector's last report, by metric.
    series: SortedMap<Arc<str>, Vec<Labels>>,
    /// The first reading at which the collector no longer panicked.
    end: Option<Instant>,
}

/// The series of a rule whose values are unknown, because they need a collector that has panicked.
pub(super) struct Unknown(ByLabels<()>);

impl Unknown {
    pub(super) fn contains(&self, labels: &Labels) -> bool {
        // A series without labels is matched with every other.
        self.0.contains_key(labels) || self.0.contains_key(&Labels::NONE)
    }
}

impl Panics {
    /// Adds the reading in `context`, which followed `previous`.
    pub(super) fn update(&mut self, context: &Context<'_>, previous: Option<&Snapshot>) {
        let panicked = &context.metrics.notes.panicked;
        let oldest = context.history.times.front();
        self.0.retain(|id, outage| {
            let end = outage.end.unwrap_or(context.at);
            outage.end = (!panicked.contains(id)).then_some(end);
            // No window reaches further back than the history.
            outage.end.is_none() || Some(&end) >= oldest
        });

        let Some(previous) = previous else { return };
        for id in panicked.iter().filter(|id| !previous.notes.panicked.contains(*id)) {
            self.0.insert(*id, Outage { series: series_of(*id, previous), end: None });
        }
    }

    pub(super) fn unknown(&self, rule: &Rule, context: &Context<'_>) -> Unknown {
        let hidden = |name: &str, measure: Measure| {
            let mut hidden = Vec::new();
            for Outage { series, end } in self.0.values() {
                let families = PARTS.iter().filter_map(|part| series.get(name.strip_suffix(part)?));
                let is_hidden = |labels: &&Labels| {
                    end.is_none_or(|end| measure.lacks_baseline(name, Some(labels), end, context))
                };
                hidden.extend(families.flatten().filter(is_hidden).cloned());
            }
            hidden
        };
        let series = rule.signals().flat_map(|signal| signal.dependent_series(&hidden));
        Unknown(series.map(|labels| (labels, ())).collect())
    }
}

fn series_of(id: u64, metrics: &Snapshot) -> SortedMap<Arc<str>, Vec<Labels>> {
    let mut series = SortedMap::new();
    for family in &metrics.families {
        for sample in &family.samples {
            if matches!(&sample.origin, Origin::Collector(by) if by.collector == Some(id)) {
                series
                    .get_or_insert_with(Arc::clone(&family.name), Vec::new)
                    .push(sample.labels.clone());
            }
        }
    }
    series
}
