//! The guarantees of the library's components under everything that the simulator can do: random
//! schedules, spurious polls, late timers, and tasks that are dropped at every await.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod cache;
mod event;
mod executor;
mod leaving_callers;
mod policy;
mod tasks;
mod time;
