//! The executor: results, concurrency limit, cancellation and shutdown.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod backpressure;
mod blocked_threads;
mod cancel_pending;
mod cancellation;
mod failures;
mod gather;
mod in_flight;
mod limit;
mod many_items;
mod overload;
mod run;
mod runtime_shutdown;
mod shutdown;
mod stopping;
mod yielding;
