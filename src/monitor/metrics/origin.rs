//! Where a series comes from, which shows whether one that appears between readings began at zero.
//!
//! A missing series isn't always zero: its component may not have been watched yet, its collector
//! may have panicked, or it may have been over the series limit. Counting its total as growth would
//! raise a false alert.

use std::sync::Arc;

/// Where a series comes from.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    /// The registry, which exports each of its series from the moment it is created.
    Registry,
    /// A collector, which may start to report an old total at any time.
    Collector(Reporter),
}

/// What is known about the part of a collector that reported a series.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reporter {
    /// The id of the collector, once it is registered.
    pub(crate) collector: Option<u64>,
    /// The key in a watched `PerKey`.
    pub(crate) key: Option<Arc<str>>,
    /// The component, if it omits only counters that are still zero.
    pub(crate) component: Option<Arc<Component>>,
}

/// Identifies a component across readings.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Component {
    pub(crate) collector: Option<u64>,
    pub(crate) labels: Vec<(String, String)>,
}
