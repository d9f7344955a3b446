//! The rules by which a reported load changes a rate.

use std::time::Duration;

use crate::config::{ConfigError, check};
use crate::limit::rate::rate::Rate;

/// How an [`AdaptiveRateLimiter`](crate::limit::AdaptiveRateLimiter) changes a rate when a load is
/// reported.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum RateRule {
    /// The default. It differs from [`Steps`](Self::Steps) in two ways:
    ///
    /// - At a load from 0.5 to 0.75, a rate that is below the initial rate grows back to it, by 5%
    ///   per report.
    /// - After a cut, it ignores further cuts for one period of the rate, but for at most a second.
    ///   So the responses of the calls that were already in flight don't each lower the rate.
    Recovering,
    /// Multiplies the rate by 0.8 above a load of 0.9, and by 1.2 below a load of 0.5. While a
    /// resource's last load is above 0.8, its rate is also halved. With
    /// [`one_budget`](crate::limit::AdaptiveRateLimiter::one_budget), the last load of any resource
    /// does that for all.
    ///
    /// This is the rule of mtaio for Python. A rate that an overload has lowered stays low for as
    /// long as the load is 0.5 or more, so it may never recover.
    Steps,
    /// Additive increase, multiplicative decrease, as in TCP: callers that share a resource converge to
    /// equal rates (Chiu and Jain, 1989).
    Aimd {
        /// The rate decreases when the load is above this, and increases otherwise. More than 0.
        threshold: f64,
        /// The amount by which the rate increases.
        increase: Rate,
        /// The factor by which the rate decreases: more than 0 and less than 1.
        factor: f64,
    },
}

impl RateRule {
    /// Returns [`Aimd`](Self::Aimd) with the usual parameters: it halves the rate above a load of 0.8.
    pub const fn aimd(increase: Rate) -> Self {
        Self::Aimd { threshold: 0.8, increase, factor: 0.5 }
    }

    pub(in crate::limit) fn validate(&self) -> Result<(), ConfigError> {
        let Self::Aimd { threshold, factor, .. } = *self else { return Ok(()) };
        let is_threshold = threshold > 0.0 && threshold.is_finite();
        check(is_threshold, "threshold", threshold, "more than 0 and finite")?;
        check(factor > 0.0 && factor < 1.0, "factor", factor, "more than 0 and less than 1")
    }

    /// Returns the new rate in events per second, given the reported `load`.
    pub(super) fn adjust(&self, rate: Rate, initial: Rate, load: f64) -> f64 {
        let hertz = rate.to_hertz();
        let initial = initial.to_hertz();

        match *self {
            Self::Recovering | Self::Steps if load > 0.9 => hertz * 0.8,
            Self::Recovering | Self::Steps if load < 0.5 => hertz * 1.2,
            // Growing all the way to a load of 0.8, where rates are halved, would oscillate.
            Self::Recovering if load < 0.75 && hertz < initial => initial.min(hertz * 1.05),
            Self::Recovering | Self::Steps => hertz,
            Self::Aimd { threshold, factor, .. } if load > threshold => hertz * factor,
            Self::Aimd { increase, .. } => hertz + increase.to_hertz(),
        }
    }

    /// Returns how long after a cut this rule ignores further cuts of `rate`.
    pub(super) fn min_cut_interval(&self, rate: Rate) -> Duration {
        match self {
            // The limit keeps a very low rate from ignoring the next periodic measurement.
            Self::Recovering => rate.period().min(Duration::from_secs(1)),
            Self::Steps | Self::Aimd { .. } => Duration::ZERO,
        }
    }

    /// Returns the multiplier of a rate, given the reported `load`.
    pub(super) fn part(&self, load: f64) -> f64 {
        if self.halves_rates() && load > 0.8 { 0.5 } else { 1.0 }
    }

    pub(super) const fn halves_rates(&self) -> bool {
        matches!(self, Self::Recovering | Self::Steps)
    }
}
