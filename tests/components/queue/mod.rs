//! The queues and the latch: order of items, fairness, cancellation, closing and memory.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod against_model;
mod allocations;
mod callbacks;
mod cancel;
mod close;
mod every_await;
mod fairness;
mod fanout;
mod join;
mod latch;
mod memory;
mod model;
mod order;
mod overflow;
mod panics;
mod subject;
mod tasks;
mod yielding;

use mtaio::Runtime;

/// A random number below `n`, from the seed of a simulation.
pub fn below<R: Runtime>(rt: &R, n: usize) -> usize {
    // Scales the high bits, which is uniform enough for small numbers.
    ((u128::from(rt.entropy()) * n as u128) >> 64) as usize
}
