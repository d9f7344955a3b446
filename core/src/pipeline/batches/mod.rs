//! The stages that collect items into batches.

pub(super) mod batch;
mod builder;
pub(super) mod call;
pub(super) mod each;
pub(super) mod limits;
mod open;
