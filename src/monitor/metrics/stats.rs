//! A registry's own counters.

/// Counters for a registry. Totals are cumulative since the registry was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistryStats {
    /// Families that the registry itself holds.
    pub families: usize,
    /// Series of those families.
    pub series: usize,
    /// Registered collectors.
    pub collectors: usize,
    /// Requests for a series beyond the limit of its family.
    pub overflowed: u64,
    /// Collector samples that were dropped because they broke a rule, and values that the registry's
    /// histograms ignored because they were negative, infinite or NaN.
    pub refused: u64,
    /// Panics in collectors.
    pub panicked: u64,
}
