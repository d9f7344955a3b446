//! The executor: results, concurrency limit, cancellation and shutdown.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod backpressure;
mod ended;
mod failures;
mod gather;
mod in_flight;
mod limit;
mod many;
mod run;
mod shutdown;
mod stopping;
mod stuck;
mod turns;
