//! A model of the adaptive retry mode of the AWS SDKs: CUBIC, with a bucket of one second.
//!
//! It has their constants, but isn't their code.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mtaio::limit::{Rate, RateLimiter, RateSettings};
use mtaio::{ConfigError, Runtime};
use mtaio_sim::Sim;

use crate::service::{Client, Vendor};

const BETA: f64 = 0.7;
const SCALE: f64 = 0.4;
const SMOOTHING: f64 = 0.8;
const MIN_RATE: f64 = 0.5;

pub(crate) struct Aws {
    rt: Sim,
    limiter: RateLimiter,
    rule: Mutex<Rule>,
}

impl Aws {
    pub(crate) fn new(rt: &Sim) -> Result<Self, ConfigError> {
        // There is no limit before the first 429.
        let limiter = RateLimiter::new(rt, Rate::per_second(1_000_000)?, 1_000_000)?;
        Ok(Self { rt: rt.clone(), limiter, rule: Mutex::default() })
    }

    fn learn(&self, is_throttled: bool) -> Result<(), ConfigError> {
        let now = Duration::from_nanos(self.rt.now().as_nanos()).as_secs_f64();
        let rate = self.rule.lock().unwrap_or_else(PoisonError::into_inner).next(now, is_throttled);
        let Some(rate) = rate else { return Ok(()) };
        self.limiter.apply(&RateSettings { rate: Rate::hertz(rate)?, burst: rate.max(1.0) as u32 })
    }
}

impl Client for Aws {
    async fn call(&self, vendor: &Vendor) {
        assert!(self.limiter.acquire().await.is_ok(), "the wait has no limit");
        let is_throttled = vendor.request().await.is_err();
        assert!(self.learn(is_throttled).is_ok(), "the rate should be valid");
    }
}

#[derive(Default)]
struct Rule {
    /// `None` before the first 429.
    rate: Option<f64>,
    /// The rate before the last cut.
    top: f64,
    cut_at: f64,
    /// The smoothed rate of responses, and their count since the half second that began last.
    measured: f64,
    count: f64,
    counted_since: f64,
}

impl Rule {
    /// Returns the rate after a response.
    fn next(&mut self, now: f64, is_throttled: bool) -> Option<f64> {
        let half_second = (now * 2.0).floor() / 2.0;
        self.count += 1.0;
        if half_second > self.counted_since {
            let latest = self.count / (half_second - self.counted_since);
            self.measured = SMOOTHING * latest + (1.0 - SMOOTHING) * self.measured;
            self.count = 0.0;
            self.counted_since = half_second;
        }

        let rate = match self.rate {
            _ if is_throttled => {
                self.top = self.rate.map_or(self.measured, |rate| rate.min(self.measured));
                self.cut_at = now;
                self.top * BETA
            }
            Some(_) => {
                let plateau = (self.top * (1.0 - BETA) / SCALE).cbrt();
                SCALE * (now - self.cut_at - plateau).powi(3) + self.top
            }
            None => return None,
        };
        Some(*self.rate.insert(rate.min(2.0 * self.measured).max(MIN_RATE)))
    }
}
