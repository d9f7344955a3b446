//! What a run reports at its end, and the totals that can be read while it runs.

pub(crate) mod meter;
pub(super) mod report;
