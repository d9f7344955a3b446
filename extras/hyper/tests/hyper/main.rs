//! The server and the client: in the simulator, on tokio and smol, and against other implementations.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "these are tests")]

mod adaptive_rate;
mod application;
mod blame;
mod capacity;
mod client;
mod common;
mod connects;
mod declined;
mod descriptors;
mod draining;
mod events;
mod failover;
mod gateway;
mod grpc_retries;
mod idle_readers;
mod large_futures;
mod layers;
mod leaving_callers;
mod limits;
mod many_hosts;
mod outer_retries;
#[cfg(unix)]
mod peers;
mod pings;
mod predicates;
mod retry_warnings;
mod retryable_errors;
mod secrets;
mod server;
mod shutdown;
mod silent_hosts;
mod sockets;
mod stalled_bodies;
mod stalls;
mod statuses;
mod streams;
mod tls;
mod unpolled;
mod uploads;
