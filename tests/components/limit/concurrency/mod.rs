//! Limiters: the order of service, errors, and that no permit is lost or created.

#![allow(
    clippy::expect_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod adaptive_concurrency;
mod all;
mod cut_offs;
mod ext;
mod fixed;
mod goodput;
mod late_calls;
mod resource;
mod runtime_shutdown;
mod stalls;
mod weighted_dips;
mod yielding;

use mtaio::Runtime;
use mtaio::limit::{Rate, RateLimiter};

/// A random number below `n`, from the seed of a simulation.
pub fn below<R: Runtime>(rt: &R, n: usize) -> usize {
    // Scales all 64 bits down, which is uniform enough for small `n`.
    ((u128::from(rt.entropy()) * n as u128) >> 64) as usize
}

pub fn a_rate<R: Runtime>(rt: &R, per_second: u32, burst: u32) -> RateLimiter {
    let rate = Rate::per_second(per_second).expect("valid rate");
    RateLimiter::new(rt, rate, burst).expect("valid burst")
}
