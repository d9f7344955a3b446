//! Rate limiters: what they admit, in which order and at what cost, and that no token is lost or
//! created.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod adaptive;
mod calendar;
mod deadlines;
mod exact;
mod keyed;
mod ledger;
mod max_wait;
mod metered;
mod model;
mod overload;
mod plans;
mod sliding;
mod waiting;
mod window;

use std::time::Duration;

use mtaio::limit::{Rate, RateLimiter};
use mtaio::{Instant, Runtime};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// An instant after the start of the simulation.
fn at(millis: u64) -> Instant {
    Instant::ZERO + ms(millis)
}

fn per_second(count: u32) -> Rate {
    Rate::per_second(count).expect("valid rate")
}

fn limiter<R: Runtime>(rt: &R, rate: Rate, burst: u32) -> RateLimiter {
    RateLimiter::new(rt, rate, burst).expect("valid burst")
}
