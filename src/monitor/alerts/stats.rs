//! A monitor's own counters.

/// Counters for a [`Monitor`](crate::monitor::Monitor). Totals are cumulative since the monitor was
/// created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MonitorStats {
    /// Readings taken.
    pub looks: u64,
    /// Panics in the system source.
    pub panics: u64,
    /// Series in the history, except for the few metrics that have
    /// [room of their own](crate::monitor::MonitorBuilder::keep).
    pub series: usize,
    /// Values that were dropped because the history had too many series.
    pub refused: u64,
    /// Alerts that are firing now.
    pub firing: usize,
    /// Alerts that have fired.
    pub episodes: u64,
    /// Alerts waiting for their handlers. One that awaits a retry counts once for each such handler.
    pub waiting: usize,
    /// Alerts that were dropped because too many were waiting, or because a handler's retries ended.
    pub dropped: u64,
    /// Handler calls that failed or panicked, including retries.
    pub failed: u64,
}
