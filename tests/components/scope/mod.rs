//! Scopes: order of closing, time limits, errors and reports.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod abandoned;
mod budget;
mod components;
mod failures;
mod limits;
mod model;
mod nested;
mod opening;
mod order;
mod pipelines;
mod probe;
mod runtime_shutdown;
mod serving;
mod shared;
mod spawned;
