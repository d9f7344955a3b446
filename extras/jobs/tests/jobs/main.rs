//! Queues on tokio, on smol and in the simulator, with each store.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

mod admin;
mod contract;
mod cron;
mod durable;
mod file;
mod kinds;
mod large_futures;
mod outages;
mod promises;
mod queue;
mod recipes;
mod running;
mod support;
mod together;
mod unpolled;
