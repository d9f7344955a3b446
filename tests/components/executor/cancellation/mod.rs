//! The cancellation token: propagation, waiters, memory and races.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod cancel_on;
mod deadline;
mod races;
mod tree;
mod waiting;
