//! The types of metrics.

/// The type of a metric, as in Prometheus.
#[doc(alias = "metric type")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// A number that only goes up.
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// Counts of values by buckets.
    Histogram,
    /// Quantiles of recent values.
    Summary,
}

impl Kind {
    /// Returns the name that exports use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
        }
    }
}
