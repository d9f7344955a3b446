//! The conformance suite finds faults in adapters. `faults` has an adapter for each fault, and the
//! check that has to fail on it. Each real adapter runs the suite in its own
//! `runtime-*/tests/conformance.rs`.

#![allow(clippy::expect_used, reason = "a test may fail")]

mod faults;
mod network;
mod suite;
