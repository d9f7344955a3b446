//! The registry and its metrics, their snapshots, and the formats that they are exported in.

pub(super) mod distribution;
pub(super) mod export;
pub(super) mod histogram;
pub(super) mod kind;
pub(super) mod labels;
pub(super) mod metric;
pub(super) mod origin;
mod overflow;
pub(super) mod registry;
pub(super) mod snapshot;
pub(super) mod stats;
