//! The components that turn many small calls into few.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod batcher;
mod debouncer;
mod writer;
