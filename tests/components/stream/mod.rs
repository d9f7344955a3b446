//! Streams: results, their timing and order, and that no item is lost.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod allocations;
mod broadcast;
mod busy_sources;
mod by_count;
mod by_key_in_order;
mod cancel_safety;
mod clock;
mod errors;
mod for_each;
mod group_by;
mod invalid_settings;
mod map_async;
mod retry;
mod script;
mod slow_consumers;
mod time_model;
mod time_reference;
mod trait_imports;
mod weight;
mod yielding;
