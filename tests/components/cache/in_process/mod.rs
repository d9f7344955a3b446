//! The in-memory cache: values, eviction, expiry, loads and the removal listener.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod access_token;
mod against_model;
mod allocations;
mod batch_loads;
mod cached_errors;
mod clones;
mod deadlines;
mod extreme_values;
mod fast_path;
mod hasher;
mod hit_ratio;
mod hot_key;
mod invalidation;
mod listener;
mod load_limit;
mod loading;
mod lone_loads;
mod maintenance;
mod memory;
mod model;
mod outage;
mod runtime_shutdown;
mod settings;
mod slow_loads;
mod soft_timeout;
mod tag_races;
mod tags;
mod thread_stress;
mod with_policy;
mod yielding;

use mtaio::Runtime;

/// A random number below `n`, from the seed of a simulation.
pub fn below<R: Runtime>(rt: &R, n: usize) -> usize {
    // Scales the random bits, which is nearly uniform for small `n`.
    ((u128::from(rt.entropy()) * n as u128) >> 64) as usize
}
