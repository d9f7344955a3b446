//! Tracks which collector has claimed each name and series of a registry.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use super::collection::Families;
use super::collector::{Collector, CollectorId};
#[cfg(feature = "pipeline")]
use super::run_totals::PipelineCollector;
use crate::config::ConfigError;
use crate::monitor::metrics::kind::Kind;
use crate::monitor::metrics::labels::{ByLabels, Labels};
use crate::monitor::metrics::metric::AnyFamily;
use crate::monitor::metrics::snapshot::{self, Family, Sample};
use crate::monitor::metrics::stats::RegistryStats;
use crate::sync::{Numbered, SortedSet};

/// The collectors of a registry, and the names that are in use.
#[derive(Default)]
pub(crate) struct Collectors {
    pub(crate) names: BTreeMap<Arc<str>, Name>,
    /// The collectors in registration order, each with the series that it claimed at registration and still reports.
    pub(crate) all: Numbered<(Arc<dyn Collector>, Vec<Series>)>,
    /// The collectors among them that watch a pipeline.
    #[cfg(feature = "pipeline")]
    pub(super) pipelines: Numbered<Arc<PipelineCollector>>,
    /// How many more times a collector may be called to check whether it still reports its series.
    pub(super) checks: usize,
    /// The names under which components are watched, for the log.
    pub(super) watched_as: Numbered<Arc<str>>,
    /// Holds only the counters that can't be derived from other state.
    pub(crate) counts: RegistryStats,
}

/// A name and labels.
type Series = (Arc<str>, Labels);

type Conflict = (ConfigError, SortedSet<u64>);

/// The role of a metric name.
pub(crate) enum Name {
    /// A family that the registry owns.
    Own(Arc<dyn AnyFamily>),
    /// Series that collectors report.
    Reported { kind: Kind, help: Arc<str>, series: ByLabels<CollectorId> },
}

impl Collectors {
    /// Returns the families that the registry owns, sorted by name.
    pub(crate) fn own(&self) -> impl Iterator<Item = (Arc<str>, Arc<dyn AnyFamily>)> {
        self.names.iter().filter_map(|(name, of)| match of {
            Name::Own(family) => Some((Arc::clone(name), Arc::clone(family))),
            Name::Reported { .. } => None,
        })
    }

    /// Returns the collector that has claimed a series.
    pub(super) fn owner(&self, name: &str, labels: &Labels) -> Option<CollectorId> {
        match self.names.get(name)? {
            Name::Own(_) => None,
            Name::Reported { series, .. } => series.get(labels).copied(),
        }
    }

    /// Finds a conflict between new and known metrics. Returns the error and the conflicting collectors.
    pub(super) fn conflict(&self, new: &Families, max_series: usize) -> Option<Conflict> {
        new.iter().find_map(|(name, Family { kind, help, samples, .. })| {
            let (known, series) = match self.names.get(name)? {
                Name::Own(_) => return Some((snapshot::taken(name), SortedSet::new())),
                Name::Reported { kind, help, series } => ((kind, help), series),
            };
            let all = || series.values().map(|id| id.0).collect();
            if known != (kind, help) {
                return Some((snapshot::taken(name), all()));
            }
            let twice = samples.iter().find_map(|it| Some((&it.labels, *series.get(&it.labels)?)));
            if let Some((labels, owner)) = twice {
                return Some((
                    snapshot::series_twice(name, labels),
                    SortedSet::from_iter([owner.0]),
                ));
            }
            let is_full = series.len() + samples.len() > max_series;
            is_full.then(|| (snapshot::too_many(name, max_series), all()))
        })
    }

    pub(super) fn add(&mut self, collector: Arc<dyn Collector>, families: Families) -> CollectorId {
        let id = CollectorId(self.all.insert((collector, Vec::new())));
        let mut own = Vec::new();
        for (name, Family { kind, help, samples, .. }) in families {
            let new = || Name::Reported { kind, help, series: ByLabels::default() };
            let known = self.names.entry(Arc::clone(&name)).or_insert_with(new);
            let Name::Reported { series, .. } = known else { continue };
            for Sample { labels, .. } in samples {
                series.insert(labels.clone(), id);
                own.push((Arc::clone(&name), labels));
            }
        }
        self.all[id.0].1 = own;
        id
    }

    /// Forgets a collector's series that no longer exist.
    pub(super) fn forget(&mut self, id: CollectorId, is_gone: impl Fn(&str, &Labels) -> bool) {
        let Some((_, own)) = self.all.get_mut(id.0) else { return };
        for (name, labels) in mem::take(own) {
            if !is_gone(&name, &labels) {
                own.push((name, labels));
                continue;
            }
            let known = self.names.get_mut(&name);
            let Some(Name::Reported { series, .. }) = known else { continue };
            series.remove(&labels);
            if series.is_empty() {
                self.names.remove(&name);
            }
        }
    }
}
