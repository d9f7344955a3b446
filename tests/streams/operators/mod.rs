//! Streams: results, their timing and order, and that no item is lost.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod allocations;
mod broadcast;
mod by_count;
mod clock;
mod conserved;
mod for_each;
mod group_by;
mod map_async;
mod names;
mod refused;
mod retry;
mod script;
mod slow_consumers;
mod time_model;
mod time_reference;
mod timely;
mod turns;
mod weight;
