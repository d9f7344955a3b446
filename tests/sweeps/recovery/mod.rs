//! Generates services from the guide's advice, disturbs each once, and checks that it recovers.
//!
//! A seed becomes a [`plan::Plan`]. `run.rs` simulates the plan, with the components of `fronts.rs`
//! and `clients.rs` before the servers of `backend.rs`. `goodput.rs` measures the recovery, and
//! `accepted.rs` lists those that may be slow. The tests are in `sweep.rs` and `pitfalls.rs`.
//! Batch writers have no callers that wait, so `writers.rs` has its own fleets and measure.

mod accepted;
mod backend;
mod clients;
mod fronts;
mod goodput;
mod pitfalls;
mod plan;
mod run;
mod sweep;
mod writers;
