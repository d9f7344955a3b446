//! The layers in the simulator, over a service in memory.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "these are tests")]

mod bodies;
mod body_metrics;
mod breakers;
mod broken_responses;
mod client;
mod common;
mod connections;
mod deadline;
mod drain;
mod endpoints;
mod failing_routes;
mod hosts;
mod idempotency;
mod large_futures;
mod leaving_callers;
#[cfg(feature = "tracing")]
mod log;
mod long_keys;
mod metrics;
mod overload;
mod proxies;
#[cfg(feature = "tracing")]
mod secrets;
mod server;
mod silence;
mod throttled_load;
mod throttling;
mod unpolled;
