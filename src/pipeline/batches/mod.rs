//! The stages that collect items into batches.

pub(super) mod batch;
mod builder;
pub(super) mod call;
mod concurrent;
mod due;
pub(super) mod each;
mod filling;
pub(super) mod limits;
mod open;
