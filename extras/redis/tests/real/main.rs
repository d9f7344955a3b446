//! Tests with real servers, on tokio and on smol. They need `redis-server`.

#![cfg(unix)] // They stop and resume processes with signals.
#![allow(clippy::expect_used, reason = "a test may fail")]

#[path = "../common/mod.rs"]
mod common;

mod acl;
mod caches;
mod calls;
mod compare_and_set;
mod connect;
mod deployments;
#[cfg(all(feature = "jobs", feature = "streams", feature = "tracing"))]
mod eviction;
mod failover;
mod failures;
mod faults;
#[cfg(all(feature = "jobs", feature = "streams"))]
mod filled;
mod full;
mod invalidations;
#[cfg(feature = "jobs")]
mod jobs;
mod leases;
mod limiters;
mod limits;
#[cfg(all(feature = "jobs", feature = "streams", feature = "tracing"))]
mod mistakes;
#[cfg(all(target_os = "linux", feature = "tracing"))]
#[path = "../common/namespace.rs"]
mod namespace;
#[cfg(all(target_os = "linux", feature = "tracing"))]
mod packet_loss;
#[path = "../common/permissions.rs"]
mod permissions;
#[cfg(feature = "jobs")]
mod processes;
mod rate_processes;
mod simulator_parity;
mod stored;
#[cfg(feature = "streams")]
mod stream_limits;
#[cfg(feature = "streams")]
mod streams;
mod without_runtime;
