//! The output of a collector: metrics, problems, and sections of the live page.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use super::notes::Notes;
use super::section::{Section, Shown};
use crate::config::ConfigError;
use crate::monitor::metrics::histogram::HistogramValue;
use crate::monitor::metrics::kind::Kind;
use crate::monitor::metrics::labels::Labels;
use crate::monitor::metrics::origin::{Component, Origin, Reporter};
use crate::monitor::metrics::snapshot::{self, Family, Sample, Value};
use crate::monitor::problems::problem::{Measure, Problem};
use crate::sync::SortedSet;

pub(crate) type Families = BTreeMap<Arc<str>, Family>;

/// Receives the metrics of a [`Collector`](crate::monitor::Collector).
///
/// The rules of a [`Registry`](crate::monitor::Registry) apply: each name has one type and one help text, and each series
/// appears only once. Registration fails if the collector's first report breaks a rule. After that, offending samples
/// are dropped and [counted](crate::monitor::RegistryStats::refused).
#[derive(Debug, Default)]
pub struct Collection {
    pub(crate) families: Families,
    /// The labels that enclosing `labelled` calls add to every sample.
    common: Vec<(String, String)>,
    /// The maximum number of series per name, if there is a limit.
    max_series: Option<usize>,
    pub(crate) refused: Refused,
    /// The last metric that was reported.
    last: Arc<str>,
    section: Option<&'static str>,
    pub(super) reporter: Reporter,
    pub(crate) notes: Notes,
}

/// The samples that were left out.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    pub(crate) first: Option<ConfigError>,
    pub(crate) samples: u64,
}

impl Refused {
    fn add(&mut self, error: impl FnOnce() -> ConfigError) {
        self.first.get_or_insert_with(error);
        self.samples += 1;
    }
}

impl Collection {
    pub(super) fn for_collector(collector: Option<u64>, max_series: usize) -> Self {
        let reporter = Reporter { collector, ..Reporter::default() };
        Self { reporter, max_series: Some(max_series), ..Self::default() }
    }

    /// Reports a counter. Its name ends with `_total`.
    pub fn counter(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: u64) {
        self.push(name, help, Kind::Counter, labels, Value::Counter(value));
    }

    /// Reports a counter with a fractional value, such as seconds. Its name ends with `_total`.
    pub fn sum(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        self.push(name, help, Kind::Counter, labels, Value::Sum(value));
    }

    /// Reports a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        self.push(name, help, Kind::Gauge, labels, Value::Gauge(value));
    }

    /// Reports a histogram, or a summary if the value has no bounds.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: &[(&str, &str)],
        value: HistogramValue,
    ) {
        let kind = value.kind();
        self.push(name, help, kind, labels, Value::Histogram(Box::new(value)));
    }

    /// Adds a label to all samples that `report` reports.
    pub fn labelled(&mut self, name: &str, value: &str, report: impl FnOnce(&mut Self)) {
        self.common.push((name.into(), value.into()));
        report(self);
        self.common.pop();
    }

    /// Declares that `report` omits only counters that are still zero, so that the first value of
    /// a new series counts as growth. Call it even if there is nothing to report yet.
    pub(super) fn starting_at_zero(&mut self, report: impl FnOnce(&mut Self)) {
        let collector = self.reporter.collector;
        let component = Arc::new(Component { collector, labels: self.common.clone() });
        let refused = self.refused.samples;
        let outer = self.reporter.component.replace(Arc::clone(&component));
        report(self);
        self.reporter.component = outer;

        if self.refused.samples == refused {
            self.notes.complete.insert(component);
        }
    }

    /// Shows the metrics that `report` reports as a separate table on the [live page](crate::monitor::Page).
    pub fn section(&mut self, section: &Section, report: impl FnOnce(&mut Self)) {
        let new = || Shown { section: *section, metrics: SortedSet::new() };
        self.notes.sections.get_or_insert_with(section.title, new);
        let outer = self.section.replace(section.title);
        report(self);
        self.section = outer;
    }

    /// Reports something that may need attention. The [live page](crate::monitor::Page) uses this and earlier readings to decide
    /// whether to list it.
    ///
    /// Report the component's metrics first, because the page shows the problem in the row of the last metric reported.
    pub fn problem(&mut self, problem: Problem) {
        // No events have occurred, so there is nothing to report.
        if matches!(problem.measure, Measure::Count(0)) {
            return;
        }
        // There may be one problem per key, so apply the series limit to problems too.
        if self.max_series.is_some_and(|max| self.notes.problems.len() >= max) {
            return;
        }
        let common = self.common.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::new(&common.collect::<Vec<_>>()).unwrap_or_default();
        self.notes.problems.push(Problem { labels, metric: Arc::clone(&self.last), ..problem });
    }

    fn push(&mut self, name: &str, help: &str, kind: Kind, labels: &[(&str, &str)], value: Value) {
        let known = self.families.get_key_value(name);
        if let Some((name, _)) = known {
            self.last = Arc::clone(name);
        }
        let known = known.map_or(0, |(_, family)| family.samples.len());
        if let Some(max) = self.max_series.filter(|max| known >= *max) {
            // Check the limit first, so that a flood of excess series wastes no time or memory on labels.
            return self.refused.add(|| snapshot::too_many(name, max));
        }
        let common = self.common.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let pairs = Vec::from_iter(common.chain(labels.iter().copied()));
        if let Some((label, value)) = pairs.iter().find(|(_, value)| snapshot::is_too_long(value)) {
            return self.refused.add(|| snapshot::too_long(label, value));
        }

        let pushed = Labels::new(&pairs).and_then(|labels| {
            if !self.families.contains_key(name) {
                snapshot::check_metric(name, kind)?;
                let family = Family::new(name, help, kind);
                self.last = Arc::clone(&family.name);
                let shown = self.section.and_then(|title| self.notes.sections.get_mut(title));
                shown.map(|shown| shown.metrics.insert(Arc::clone(&family.name)));
                self.families.insert(Arc::clone(&family.name), family);
            }
            let family = self.families.get_mut(name).filter(|family| family.is(kind, help));
            let sample = Sample { labels, value, origin: Origin::Collector(self.reporter.clone()) };
            family.ok_or_else(|| snapshot::taken(name))?.samples.push(sample);
            Ok(())
        });
        pushed.unwrap_or_else(|error| self.refused.add(|| error));
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.refused.samples += other.refused.samples;
        self.notes.problems.extend(other.notes.problems);
        self.notes.complete.extend(other.notes.complete);
        self.notes.keys.extend(other.notes.keys);
        self.notes.unreadable.extend(other.notes.unreadable);
        self.notes.panicked.extend(other.notes.panicked);
        for (title, mut shown) in other.notes.sections {
            let metrics = mem::take(&mut shown.metrics);
            self.notes.sections.get_or_insert_with(title, || shown).metrics.extend(metrics);
        }
        for (name, mut family) in other.families {
            match self.families.get_mut(&name) {
                None => _ = self.families.insert(name, family),
                Some(known) if known.is(family.kind, &family.help) => {
                    known.samples.append(&mut family.samples);
                }
                Some(_) => self.refused.samples += family.samples.len() as u64,
            }
        }
    }

    /// Sorts the series of each family, and rejects duplicates.
    pub(crate) fn sort(&mut self) {
        for Family { name, samples, .. } in self.families.values_mut() {
            samples.sort_by(|one, other| one.labels.cmp(&other.labels));
            samples.dedup_by(|next, kept| {
                let is_twice = next.labels == kept.labels;
                if is_twice {
                    self.refused.add(|| snapshot::series_twice(name, &kept.labels));
                }
                is_twice
            });
        }
    }
}
