//! Event emitters, views, pipes and topics.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod allocations;
mod buffered;
mod cancelling;
mod closing;
mod emitter_drop;
mod emitting;
mod history;
mod journal;
mod many_listeners;
mod model;
mod patterns;
mod pipes;
mod recursion;
mod timed;
mod topics;
mod types;
mod views;
mod waiting;
mod yielding;
