//! Tests with a scripted server in the simulator: random schedules, spurious polls, late timers, partial
//! reads and writes, broken connections, and calls that are dropped at every await.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

#[path = "../common/mod.rs"]
mod common;

mod caches;
mod connect;
#[cfg(feature = "streams")]
mod dead_letters;
mod every_await;
#[cfg(feature = "tracing")]
mod evicted_records;
#[cfg(all(feature = "jobs", feature = "streams", feature = "tracing"))]
mod eviction;
mod eviction_pressure;
mod failover;
mod failures;
mod frozen;
mod invalid_settings;
mod invalidations;
#[cfg(feature = "jobs")]
mod jobs;
mod lease_handover;
mod lease_stalls;
mod leases;
mod leaving_callers;
mod limit_client;
mod limit_concurrency;
mod limit_idle_waiters;
mod limit_keys;
mod limit_metered;
mod limit_overload;
mod limit_rate;
mod limit_stalls;
mod limit_utilization;
mod live_page;
#[cfg(feature = "tracing")]
mod log;
#[cfg(all(feature = "jobs", feature = "streams", feature = "tracing"))]
mod mistakes;
#[cfg(all(feature = "jobs", feature = "streams"))]
mod monitored;
mod peer;
#[cfg(feature = "jobs")]
#[path = "../../../jobs/tests/jobs/promises/mod.rs"]
mod promises;
mod races;
mod replays;
#[cfg(feature = "jobs")]
mod schedules;
mod scripts;
#[cfg(all(feature = "jobs", feature = "streams", feature = "tracing"))]
mod secrets;
mod sentinels;
mod simulated_server;
mod slow_connects;
#[cfg(feature = "streams")]
mod stream_batches;
#[cfg(feature = "streams")]
mod stream_faults;
#[cfg(feature = "streams")]
mod stream_settings;
#[cfg(feature = "streams")]
mod streams;
#[cfg(feature = "jobs")]
#[path = "../../../jobs/tests/jobs/together/mod.rs"]
mod together;
mod tracked_prefixes;
mod unpolled;

#[cfg(feature = "jobs")]
#[path = "../../../jobs/tests/jobs/support"]
mod support {
    #[allow(dead_code, reason = "the jobs have a use for the rest")]
    pub(crate) mod instance;
    pub(crate) mod marked;
    pub(crate) mod operated;
    pub(crate) mod proxy;
    pub(crate) mod scenarios;
    pub(crate) mod unpolled;
    pub(crate) mod witness;
}
