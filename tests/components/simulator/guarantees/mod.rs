//! The guarantees of the simulator, one test for each. They are not in its package, which is built optimized
//! with all its tests.

#[macro_use]
mod common;
mod conformance;
mod diagnoses;
mod faults;
mod hosts;
mod inside_tokio;
mod network;
mod network_faults;
mod notice;
mod panics;
#[cfg(unix)] // On Windows, the wall clock has coarser steps.
mod replay;
mod reports;
mod schedule;
mod search;
mod services;
mod shrinking;
mod stalls;
mod teardown;
mod time;
mod tokio_types;
mod wakes;
