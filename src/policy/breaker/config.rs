use std::time::Duration;

use super::window::{BUCKETS, Tally};
use crate::config::{ConfigError, check, check_period};

/// The settings of a [`CircuitBreaker`](super::CircuitBreaker) as plain data.
/// [`BreakerBuilder`](super::BreakerBuilder) documents them.
///
/// # Examples
///
/// ```
/// use mtaio::policy::{BreakerSettings, CircuitBreaker};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let supplier = CircuitBreaker::builder(&rt).build()?;
/// supplier.try_begin()?.failure();
///
/// supplier.apply(&BreakerSettings { min_calls: Some(2), ..Default::default() })?;
/// supplier.try_begin()?.failure(); // The earlier failure still counts.
/// assert!(supplier.stats().is_rejecting);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerSettings {
    /// The number of calls in the window. Default: 100.
    pub window: u32,
    /// The duration of the window. If set, it replaces the call count. Default: `None`.
    pub time_window: Option<Duration>,
    /// The failure rate at which the breaker opens. Default: 0.5.
    pub failure_rate: f64,
    /// The duration at which a call counts as slow. Default: `None`.
    pub slow_after: Option<Duration>,
    /// The slow-call rate at which the breaker opens. Default: 0.5.
    pub slow_rate: f64,
    /// The minimum number of calls before the breaker can open. Default: 10, or the window size if that is smaller.
    pub min_calls: Option<u32>,
    /// How long the breaker rejects calls. Default: 5 s, since a remote service often recovers quickly.
    pub open_for: Duration,
    /// The number of probe calls admitted while half-open. Default: 3.
    pub probes: u32,
}

impl BreakerSettings {
    /// Whether the calls in `window` should open a closed breaker.
    pub(super) fn is_tripped_by(&self, window: Tally) -> bool {
        self.has_enough_calls(window) && self.has_too_many(window, window.calls)
    }

    /// Whether a call that took `time` is slow. `None` means that it wasn't timed.
    pub(super) fn is_slow(&self, time: Option<Duration>) -> bool {
        time.zip(self.slow_after).is_some_and(|(time, after)| time >= after)
    }

    /// Whether the window has reached `min_calls`.
    pub(super) fn has_enough_calls(&self, window: Tally) -> bool {
        let max = if self.time_window.is_some() { u32::MAX } else { self.window };
        window.calls >= self.min_calls.unwrap_or(max.min(10)).into()
    }

    /// Whether the failures or slow calls in `tally` reach the threshold for a total of `calls`.
    pub(super) fn has_too_many(&self, tally: Tally, calls: u64) -> bool {
        tally.failures >= threshold(self.failure_rate, calls)
            || self.slow_after.is_some() && tally.slow >= threshold(self.slow_rate, calls)
    }

    /// Whether a total of `calls` will stay below the thresholds, even if all remaining calls fail or are slow.
    pub(super) fn can_not_have_too_many(&self, tally: Tally, calls: u64) -> bool {
        let others = calls.saturating_sub(tally.calls);
        let Tally { failures, slow, .. } = tally;
        let worst = Tally { failures: failures + others, slow: slow + others, ..tally };
        !self.has_too_many(worst, calls)
    }

    pub(in crate::policy) fn validate(&self) -> Result<(), ConfigError> {
        check_rate("failure_rate", self.failure_rate)?;
        match self.time_window {
            None => check_calls("window", self.window)?,
            Some(time) => {
                check_period("time_window", time)?;
                let is_long = time >= Duration::from_nanos(BUCKETS);
                check(is_long, "time_window", format!("{time:?}"), "10 ns or more")?;
            }
        }
        if let Some(after) = self.slow_after {
            check_period("slow_calls", after)?;
            check_rate("slow_calls", self.slow_rate)?;
        }
        if let Some(calls) = self.min_calls {
            check_calls("min_calls", calls)?;
            let may_be = self.time_window.is_some() || calls <= self.window;
            check(may_be, "min_calls", calls, "at most `window`")?;
        }
        check_calls("probes", self.probes)?;
        check_period("open_for", self.open_for)
    }
}

/// Returns `rate * calls`, rounded up, with a tolerance for floating-point error.
fn threshold(rate: f64, calls: u64) -> u64 {
    let exact = rate * calls as f64;
    ((exact - exact * 1e-9).ceil() as u64).max(1)
}

/// Also rejects NaN.
fn check_rate(field: &'static str, rate: f64) -> Result<(), ConfigError> {
    check(rate > 0.0 && rate <= 1.0, field, rate, "more than 0 and at most 1")
}

fn check_calls(field: &'static str, calls: u32) -> Result<(), ConfigError> {
    check((1..=1_000_000).contains(&calls), field, calls, "1 to 1000000")
}

impl Default for BreakerSettings {
    fn default() -> Self {
        Self {
            window: 100,
            time_window: None,
            failure_rate: 0.5,
            slow_after: None,
            slow_rate: 0.5,
            min_calls: None,
            open_for: Duration::from_secs(5),
            probes: 3,
        }
    }
}
