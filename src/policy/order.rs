//! The order of a policy's stages, and the rules for their time limits.

use std::time::Duration;

use crate::config::{ConfigError, check, check_period};

/// A stage that a policy has at most once, from the outermost to the innermost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Deadline,
    Retry,
    Hedge,
    Breaker,
    Timeout,
}

impl Kind {
    pub(super) const ALL: [Self; 5] =
        [Self::Deadline, Self::Retry, Self::Hedge, Self::Breaker, Self::Timeout];

    /// Returns the name of the builder's method.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Deadline => "deadline",
            Self::Retry => "retry",
            Self::Hedge => "hedge",
            Self::Breaker => "breaker",
            Self::Timeout => "timeout",
        }
    }
}

/// Rejects `inner` unless it belongs inside `outer`.
pub(super) fn check_order(outer: Kind, inner: Kind) -> Result<(), ConfigError> {
    use Kind::{Deadline, Retry, Timeout};

    let (outer_name, inner_name) = (outer.name(), inner.name());
    match (outer, inner) {
        _ if outer < inner => Ok(()),
        _ if outer == inner => Err(repeated(inner_name)),
        (Timeout, Retry) => Err(ConfigError::new(
            outer_name,
            "outside `retry`",
            "inside `retry`, for an attempt; `deadline` is for all, or nest two policies",
        )),
        (_, Deadline) => Err(ConfigError::new(
            inner_name,
            format!("inside `{outer_name}`"),
            "outside all other stages; `timeout` is for an attempt, or nest two policies",
        )),
        _ => Err(misplaced(outer_name, "outside", inner_name)),
    }
}

/// The error for the stage `name`, which is on the wrong `side` of the stage `other`.
pub(super) fn misplaced(name: &'static str, side: &str, other: &str) -> ConfigError {
    let expected = "the order deadline, retry, hedge, breaker, timeout, with limiters before the \
        timeout; for another order, nest two policies";
    ConfigError::new(name, format!("{side} `{other}`"), expected)
}

/// The error for a second stage of a kind.
pub(super) fn repeated(name: &'static str) -> ConfigError {
    ConfigError::new(name, format!("inside another `{name}`"), "one; for two, nest two policies")
}

/// The time limits and delays of a policy's stages.
pub(super) struct Times {
    pub(super) deadline: Option<Duration>,
    pub(super) max_time: Option<Duration>,
    pub(super) hedge: Option<Duration>,
    pub(super) timeout: Option<Duration>,
}

impl Times {
    /// Rejects those that are out of range, or that could never take effect.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let Self { deadline, max_time, hedge, timeout } = *self;
        let compare =
            |field, time: Option<Duration>, limit, is_valid: fn(&_, &_) -> _, expected| {
                time.zip(limit).map_or(Ok(()), |(time, limit): (_, Duration)| {
                    check(is_valid(&time, &limit), field, format!("{time:?}"), expected)
                })
            };

        check_period("deadline", deadline)?;
        compare("max_time", max_time, deadline, Duration::le, AT_MOST_DEADLINE)?;
        compare("hedge", hedge, deadline, Duration::lt, "less than the `deadline` around it")?;

        check_period("timeout", timeout)?;
        compare("timeout", timeout, deadline, Duration::le, AT_MOST_DEADLINE)?;
        compare("hedge", hedge, timeout, Duration::lt, "less than the `timeout` inside it")
    }
}

const AT_MOST_DEADLINE: &str = "no more than the `deadline` around it";
