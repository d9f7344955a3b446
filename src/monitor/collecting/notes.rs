//! The parts of a reading other than its metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::section::Shown;
use super::system::Unsupported;
use crate::monitor::metrics::origin::Component;
use crate::monitor::problems::problem::Problem;
use crate::sync::{SortedMap, SortedSet};

/// Everything that collectors report besides metrics, for the live page and the monitor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    pub(crate) problems: Vec<Problem>,
    /// The sections, keyed by title.
    pub(crate) sections: SortedMap<&'static str, Shown>,
    /// The components that reported all of their nonzero counters.
    pub(crate) complete: BTreeSet<Arc<Component>>,
    /// The keys of each watched `PerKey` that omitted none, by the id of its collector.
    pub(crate) keys: SortedMap<Option<u64>, SortedSet<Arc<str>>>,
    /// The metrics of the system that a collector may have omitted because it can't read them.
    pub(crate) unreadable: SortedMap<&'static str, Unsupported>,
    /// The ids of the collectors that panicked.
    pub(crate) panicked: SortedSet<u64>,
}
