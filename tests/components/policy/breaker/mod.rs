//! The circuit breaker.

#![allow(clippy::expect_used, unreachable_pub, reason = "a test may fail, and is no library")]

mod costs;
mod dropped;
mod events;
mod half_open;
mod hangs;
mod model;
mod opens;
mod settings;
mod slow;
mod stale;
mod threads;

use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::{BreakerBuilder, BreakerSettings, BreakerState, CircuitBreaker};

const SECOND: Duration = Duration::from_secs(1);

/// `BreakerSettings::default()` as a constant.
const DEFAULTS: BreakerSettings = BreakerSettings {
    window: 100,
    time_window: None,
    failure_rate: 0.5,
    slow_after: None,
    slow_rate: 0.5,
    min_calls: None,
    open_for: Duration::from_secs(5),
    probes: 3,
};

/// The settings of most tests.
const SMALL: BreakerSettings = BreakerSettings {
    window: 4,
    min_calls: Some(4),
    failure_rate: 0.5,
    open_for: SECOND,
    probes: 1,
    ..DEFAULTS
};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn builder<R: Runtime>(rt: &R, settings: BreakerSettings) -> BreakerBuilder {
    let mut builder = CircuitBreaker::builder(rt)
        .window(settings.window)
        .failure_rate(settings.failure_rate)
        .open_for(settings.open_for)
        .probes(settings.probes);
    if let Some(time) = settings.time_window {
        builder = builder.time_window(time);
    }
    if let Some(after) = settings.slow_after {
        builder = builder.slow_calls(after, settings.slow_rate);
    }
    if let Some(calls) = settings.min_calls {
        builder = builder.min_calls(calls);
    }
    builder
}

fn breaker<R: Runtime>(rt: &R, settings: BreakerSettings) -> CircuitBreaker {
    builder(rt, settings).build().expect("valid settings")
}

/// Makes a call that ends immediately. Returns whether the breaker admitted it.
fn call(breaker: &CircuitBreaker, succeeds: bool) -> bool {
    match breaker.try_begin() {
        Ok(call) if succeeds => call.success(),
        Ok(call) => call.failure(),
        Err(_) => return false,
    }
    true
}

/// Opens the breaker by failures.
fn open(breaker: &CircuitBreaker) {
    while breaker.state() == BreakerState::Closed {
        assert!(call(breaker, false));
    }
    assert_eq!(breaker.state(), BreakerState::Open);
}
