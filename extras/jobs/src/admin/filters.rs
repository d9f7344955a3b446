//! Parses the parameters that select jobs.

use std::sync::Arc;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::json::{delay_reason_name, state_name};
use super::parameters::{check_name, parameters, parse_choice};
use super::reply::Failure;
use crate::queue::Shared;
use crate::queue::error_search::ErrorSearch;
use crate::select::{Action, Criteria};
use crate::{DelayReason, JobState, Selection};

/// The longest text that errors are compared with, in bytes.
const MAX_TEXT: usize = 1_000;
const MAX_SPREAD_SECONDS: u64 = 24 * 60 * 60;

/// How many errors one repair may name.
const MAX_PATTERNS: usize = 20;

/// The parameters that narrow or pace another route, and those that look as if they did.
const NARROWING: [&str; 17] = [
    "state",
    "group",
    "key",
    "error",
    "search",
    "error_pattern",
    "delay_reason",
    "spread_over",
    "counted",
    "counted_ago",
    "after",
    "limit",
    "id",
    "ids",
    "job",
    "queue",
    "kind",
];

/// The states in which a job has not ended, in the order in which a list without a state goes through them.
pub(super) const UNFINISHED: [JobState; 4] =
    [JobState::Running, JobState::Waiting, JobState::Delayed, JobState::Dead];

pub(super) const DELAY_REASONS: [DelayReason; 4] = [
    DelayReason::Scheduled,
    DelayReason::AwaitingRetry,
    DelayReason::Snoozed,
    DelayReason::Sleeping,
];

/// A [`Selection`] without its queue.
#[derive(Clone)]
pub(super) struct Filters {
    state: JobState,
    group: Option<String>,
    criteria: Criteria,
    spread: Duration,
    /// How many jobs the caller has confirmed. If more match, none may be changed.
    pub(super) counted: Option<usize>,
    /// How long ago the caller began to count them.
    counted_ago: Duration,
}

impl Filters {
    /// Parses the query of a count or a summary.
    pub(super) fn parse(query: &str) -> Result<Self, Failure> {
        let names = ["state", "group", "key", "error", "search", "error_pattern", "delay_reason"];
        Self::new(query, parameters(query, names)?, &UNFINISHED)
    }

    /// Parses the query of a bulk action.
    pub(super) fn parse_for(action: Action, query: &str) -> Result<Self, Failure> {
        let names = [
            "state",
            "group",
            "key",
            "error",
            "search",
            "error_pattern",
            "delay_reason",
            "spread_over",
            "counted",
            "counted_ago",
        ];
        let [values @ .., spread, counted, counted_ago] = parameters(query, names)?;
        let states: &[JobState] = match action {
            Action::Retry => &[JobState::Dead],
            Action::RunNow => &[JobState::Delayed],
            Action::Cancel | Action::Remove => &UNFINISHED,
        };
        let filters = Self::new(query, values, states)?;
        if action == Action::RunNow && filters.criteria.delay_reason.is_none() {
            parse_choice("delay_reason", "", &DELAY_REASONS, delay_reason_name)?;
        }
        Ok(Self {
            spread: spread.as_deref().map_or(Ok(Duration::ZERO), parse_spread)?,
            counted: counted.as_deref().map(parse_counted).transpose()?,
            counted_ago: counted_ago.as_deref().map_or(Ok(Duration::ZERO), parse_counted_ago)?,
            ..filters
        })
    }

    /// Parses the query of a repair. Returns its dead jobs, and those that await a retry.
    pub(super) fn parse_repair(query: &str) -> Result<[Self; 2], Failure> {
        let (patterns, rest): (Vec<_>, Vec<_>) =
            query.split('&').partition(|pair| pair.starts_with("error_pattern="));
        let [_, spread] = parameters(&rest.join("&"), ["error_pattern", "spread_over"])?;
        let spread = spread.as_deref().map_or(Ok(Duration::ZERO), parse_spread)?;
        reject_empty_values(query)?;
        if !(1..=MAX_PATTERNS).contains(&patterns.len()) {
            let expected = format!("it 1 to {MAX_PATTERNS} times, not {}", patterns.len());
            return Err(Failure::invalid("parameter", "error_pattern", expected));
        }

        let mut criteria = Criteria::default();
        for pair in patterns {
            let [text] = parameters(pair, ["error_pattern"])?;
            criteria.error_patterns.push(check_text("error_pattern", text.unwrap_or_default())?);
        }
        let parts = [(JobState::Dead, None), (JobState::Delayed, Some(DelayReason::AwaitingRetry))];
        Ok(parts.map(|(state, delay_reason)| {
            let criteria = Criteria { delay_reason, ..criteria.clone() };
            Self {
                state,
                group: None,
                criteria,
                spread,
                counted: None,
                counted_ago: Duration::ZERO,
            }
        }))
    }

    fn new(
        query: &str,
        [state, group, criteria @ ..]: [Option<String>; 7],
        states: &[JobState],
    ) -> Result<Self, Failure> {
        reject_empty_values(query)?;
        let state = parse_choice("state", &state.unwrap_or_default(), states, state_name)?;
        let group = group.map(|name| check_name("group", name)).transpose()?;
        let criteria = parse_criteria(Some(state), criteria)?;
        Ok(Self {
            state,
            group,
            criteria,
            spread: Duration::ZERO,
            counted: None,
            counted_ago: Duration::ZERO,
        })
    }

    pub(super) fn on(self, queue: &Arc<Shared>) -> Selection {
        Selection::new(queue, self.state, self.group, self.criteria)
            .spread_over(self.spread)
            .backdate(self.counted_ago)
    }
}

fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Formats a valid query for the log. The values are quoted, so that none can forge a line.
pub(super) fn describe(query: &str) -> String {
    let pairs = pairs(query).map(|(name, value)| {
        format!("{name}={:?}", percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy())
    });
    pairs.collect::<Vec<_>>().join(" ")
}

/// Fails if the caller of a route without filters expects it to apply to less than it does. Other
/// parameters pass, since they may be meant for a proxy or for the application's middleware.
pub(super) fn reject_filters(query: &str, remedy: &str) -> Result<(), Failure> {
    let mut names = pairs(query).map(|(name, _)| percent_decode_str(name).decode_utf8_lossy());
    match names.find(|name| NARROWING.contains(&&*name.trim_end_matches("[]").to_lowercase())) {
        Some(name) => Err(Failure::invalid("parameter", &name, format_args!("none: {remedy}"))),
        None => Ok(()),
    }
}

/// Ignoring `group=`, as lists do, would let a script with an unset variable act on every group.
fn reject_empty_values(query: &str) -> Result<(), Failure> {
    match pairs(query).find(|(name, value)| !name.is_empty() && value.is_empty()) {
        Some((name, _)) => Err(Failure::invalid(name, "", "a value")),
        None => Ok(()),
    }
}

pub(super) fn parse_criteria(
    state: Option<JobState>,
    [key, error, search, pattern, reason]: [Option<String>; 5],
) -> Result<Criteria, Failure> {
    let parse_reason = |name: String| match state {
        Some(JobState::Delayed) => {
            parse_choice("delay_reason", &name, &DELAY_REASONS, delay_reason_name)
        }
        _ => Err(Failure::invalid("delay_reason", &name, "it only with `state=delayed`")),
    };
    Ok(Criteria {
        key: key.map(|key| check_name("key", key)).transpose()?,
        error_contains: error.map(|text| check_text("error", text)).transpose()?,
        search: search.map(parse_search).transpose()?,
        error_patterns: Vec::from_iter(
            pattern.map(|text| check_text("error_pattern", text)).transpose()?,
        ),
        delay_reason: reason.map(parse_reason).transpose()?,
    })
}

fn check_text(field: &str, text: String) -> Result<String, Failure> {
    if text.len() <= MAX_TEXT {
        return Ok(text);
    }
    Err(Failure::invalid(field, &text, format_args!("up to {MAX_TEXT} bytes")))
}

fn parse_search(text: String) -> Result<ErrorSearch, Failure> {
    let text = check_text("search", text)?;
    ErrorSearch::new(&text).ok_or_else(|| Failure::invalid("search", &text, "more than whitespace"))
}

fn parse_spread(text: &str) -> Result<Duration, Failure> {
    let seconds = text.parse().ok().filter(|seconds| *seconds <= MAX_SPREAD_SECONDS);
    seconds.map(Duration::from_secs).ok_or_else(|| {
        Failure::invalid("spread_over", text, format_args!("0 to {MAX_SPREAD_SECONDS} seconds"))
    })
}

fn parse_counted(text: &str) -> Result<usize, Failure> {
    text.parse().map_err(|_| Failure::invalid("counted", text, "a whole number of 0 or more"))
}

fn parse_counted_ago(text: &str) -> Result<Duration, Failure> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.ok_or_else(|| Failure::invalid("counted_ago", text, "0 or more seconds"))
}
