//! Queues on tokio, on smol and in the simulator, with each store.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

#[path = "../../../tests/common/mod.rs"]
mod common;

mod admin;
mod contract;
mod cron;
mod durable;
mod file;
mod kinds;
mod promises;
mod queue;
mod recipes;
mod running;
#[path = "../../../tests/common/subscriber.rs"]
mod subscriber;
mod support;
mod together;
