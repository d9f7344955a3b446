//! The circuit breaker.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod costs;
mod dropped;
mod events;
mod half_open;
mod model;
mod opens;
mod settings;
mod slow;
mod stale;
mod threads;

use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::{BreakerConfig, BreakerState, CircuitBreaker};

const SECOND: Duration = Duration::from_secs(1);

/// The settings of most tests.
const SMALL: BreakerConfig =
    BreakerConfig::new().window(4).min_calls(4).failure_rate(0.5).open_for(SECOND).probes(1);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn breaker<R: Runtime>(rt: &R, config: BreakerConfig) -> CircuitBreaker<R> {
    CircuitBreaker::with_runtime(rt, config).expect("valid settings")
}

/// Makes a call that ends immediately. Returns whether the breaker admitted it.
fn call<R: Runtime>(breaker: &CircuitBreaker<R>, succeeds: bool) -> bool {
    match breaker.try_begin() {
        Ok(call) if succeeds => call.success(),
        Ok(call) => call.failure(),
        Err(_) => return false,
    }
    true
}

/// Opens the breaker by failures.
fn open<R: Runtime>(breaker: &CircuitBreaker<R>) {
    while breaker.state() == BreakerState::Closed {
        assert!(call(breaker, false));
    }
    assert_eq!(breaker.state(), BreakerState::Open);
}
