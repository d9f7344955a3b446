//! The report at the end of a run, and the totals that can be read while it runs.

pub(crate) mod meter;
pub(super) mod report;
pub(super) mod stage;
