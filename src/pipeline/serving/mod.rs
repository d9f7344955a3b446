//! Runs over a job queue or a broker, which gets the outcome of each item.

pub(super) mod report;
pub(super) mod serve;
pub(super) mod source;
mod window;
