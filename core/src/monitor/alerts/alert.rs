//! Alerts, and the rules that raise them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mtaio_runtime::Instant;

use super::history::Lookback;
use super::signal::{Context, Signal};
use crate::config::{ConfigError, MAX_DURATION, check};
use crate::event::Event;
use crate::format::Isolated;
use crate::log::Level;
use crate::monitor::metrics::snapshot::{ByLabels, Escaped, Labels, Pair, Snapshot, check_labels};

/// A notification that a [`Rule`] started or stopped firing, or a [manual](crate::monitor::Monitor::alert) one.
///
/// It is an [`Event`], emitted on [`Monitor::emitter`](crate::monitor::Monitor::emitter).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Alert {
    /// The name of the rule; `alert` for a manual alert.
    pub name: Arc<str>,
    /// Whether the rule started or stopped firing.
    pub state: AlertState,
    /// How urgent the alert is.
    pub severity: Severity,
    /// The labels of the series and of the rule.
    pub labels: Labels,
    /// The message of the rule.
    pub message: Arc<str>,
    /// The last value of the signal; NaN for a manual alert.
    pub value: f64,
    /// The episode number, which is shared by a firing alert and its resolution. Episodes of all rules are numbered
    /// from 1; a manual alert has 0.
    pub episode: u64,
    /// When the condition of the rule became true.
    pub since: Instant,
    /// When the alert was raised.
    pub at: Instant,
    /// When the alert was raised, in wall-clock time.
    pub wall_clock: SystemTime,
}

/// The reason for an [`Alert`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AlertState {
    /// The condition of a rule has been true for long enough.
    Firing,
    /// The condition of a rule that fired is no longer true.
    Resolved,
    /// The program raised the alert itself. It is never resolved.
    ByHand,
}

/// How urgent an [`Alert`] is, in increasing order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Severity {
    /// For information only.
    Info,
    /// Needs attention soon. The default.
    #[default]
    Warning,
    /// Needs immediate action.
    Critical,
}

impl Event for Alert {
    const NAME: &'static str = "monitor.alert";
}

impl Alert {
    pub(super) const fn level(&self) -> Level {
        match (self.state, self.severity) {
            (AlertState::Resolved, _) | (_, Severity::Info) => Level::Info,
            (_, Severity::Warning) => Level::Warn,
            (_, Severity::Critical) => Level::Error,
        }
    }
}

impl AlertState {
    /// Returns the name used in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Firing => "firing",
            Self::Resolved => "resolved",
            Self::ByHand => "by hand",
        }
    }
}

impl Severity {
    /// Returns the name used in messages and label values.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, state, severity, labels, message, .. } = self;
        let name = Isolated(name);
        let message = Isolated(message);
        let state = state.name();
        write!(f, "[{severity}] {name}")?;
        for (index, (label, value)) in labels.iter().enumerate() {
            let value = Escaped { text: value, with_quotes: true }.to_string();
            let begin = if index == 0 { '{' } else { ',' };
            write!(f, "{begin}{label}=\"{}\"", Isolated(&value))?;
        }
        let end = if labels.is_empty() { "" } else { "}" };
        write!(f, "{end} {state}: {message}")?;
        if self.value.is_nan() { Ok(()) } else { write!(f, " ({})", self.value) }
    }
}

/// Evaluates the rules at each reading and decides when to raise an alert, like Prometheus' `alerting.go`.
#[derive(Default)]
pub(crate) struct Evaluator {
    /// The rules, each with its pending and firing series.
    pub(super) rules: Vec<(Rule, BTreeMap<Labels, Active>)>,
    pub(crate) episodes: u64,
    /// The names of the rules that have been reported as a [`BlindSpot`].
    blind_rules: BTreeSet<Arc<str>>,
}

/// A rule that selects by a label that the overflow series of a metric have lost.
pub(super) struct BlindSpot {
    pub(super) rule: Arc<str>,
    pub(super) metric: Arc<str>,
    pub(super) label: Arc<str>,
}

pub(crate) struct Active {
    /// When the condition became true.
    since: Instant,
    /// When the condition became false again. The alert keeps firing for `keep_for` after this time.
    over_since: Option<Instant>,
    /// The alert, with the latest value. `None` until the rule fires.
    firing: Option<Alert>,
}

impl Evaluator {
    /// Validates the rules for a monitor that reads metrics every `interval` and retains them for `kept`.
    pub(crate) fn check(&self, interval: Duration, kept: Duration) -> Result<(), ConfigError> {
        let mut names = BTreeSet::new();
        for (rule, _) in &self.rules {
            rule.check(interval, kept)?;
            let is_new = names.insert(Arc::clone(&rule.name));
            check(is_new, "rule", format!("{:?}, twice", rule.name), "each name once")?;
        }
        Ok(())
    }

    /// Returns what the rules read from the history of a monitor with this `interval`.
    pub(super) fn lookbacks(&self, interval: Duration) -> Vec<Lookback> {
        self.rules.iter().flat_map(|(rule, _)| rule.signal.lookbacks(interval)).collect()
    }

    /// Evaluates all rules. The alerts are ordered by rule, then by labels.
    pub(super) fn evaluate(&mut self, context: &Context<'_>, wall_clock: SystemTime) -> Vec<Alert> {
        let at = context.at;
        let episodes = &mut self.episodes;
        let mut alerts = Vec::new();
        for (rule, active) in &mut self.rules {
            // Under a lower bound, the time before a series existed would look like a stall.
            let values = rule.signal.evaluate(context, rule.side.is_gt());
            let values: ByLabels<f64> = values.into_iter().collect();
            for (labels, _) in values.iter().filter(|(_, value)| rule.is_met_by(**value)) {
                let new = || Active { since: at, over_since: None, firing: None };
                active.entry(labels.clone()).or_insert_with(new);
            }
            active.retain(|labels, Active { since, over_since, firing }| {
                let value = values.get(labels).copied();
                let is_met = value.is_some_and(|value| rule.is_met_by(value));
                *over_since = if is_met { None } else { over_since.or(Some(at)) };
                if let Some(alert) = firing {
                    alert.value = value.unwrap_or(alert.value);
                    let is_over = over_since.is_some_and(|over| at - over >= rule.keep_for);
                    // Allow half an interval of slack, so that a slightly early reading doesn't delay the repeated
                    // alert by a whole interval.
                    let due = rule.repeat_every.map(|period| alert.at + period);
                    let is_due = due.is_some_and(|due| at + context.interval / 2 >= due);
                    if is_over {
                        let state = AlertState::Resolved;
                        alerts.push(Alert { state, at, wall_clock, ..alert.clone() });
                    } else if is_met && is_due {
                        (alert.at, alert.wall_clock) = (at, wall_clock);
                        alerts.push(alert.clone());
                    }
                    return !is_over;
                }
                if let Some(value) = value.filter(|_| is_met && at - *since >= rule.for_at_least) {
                    *episodes += 1;
                    // A rule label overrides a series label with the same name.
                    let is_kept =
                        |(name, _): &&Pair| rule.labels.iter().all(|(own, _)| own != name);
                    let series = labels.pairs().iter().filter(is_kept).chain(&rule.labels).cloned();
                    let alert = Alert {
                        name: rule.name.clone(),
                        state: AlertState::Firing,
                        severity: rule.severity,
                        labels: Labels::of(series),
                        message: rule.message.clone().unwrap_or_else(|| rule.condition().into()),
                        value,
                        episode: *episodes,
                        since: *since,
                        at,
                        wall_clock,
                    };
                    alerts.push(alert.clone());
                    *firing = Some(alert);
                }
                is_met
            });
        }
        alerts
    }

    /// Returns the blind spots in `metrics`, but only ever one for each rule.
    pub(super) fn new_blind_spots(&mut self, metrics: &Snapshot) -> Vec<BlindSpot> {
        let spots = self.rules.iter().filter_map(|(rule, _)| {
            let (metric, label) = rule.signal.dropped_label(metrics)?;
            Some(BlindSpot { rule: Arc::clone(&rule.name), metric, label })
        });
        spots.filter(|spot| self.blind_rules.insert(Arc::clone(&spot.rule))).collect()
    }

    /// Resets pending rules: after a pause in the readings, the condition may have been false in the meantime.
    pub(super) fn forget_pending(&mut self) {
        self.rules.iter_mut().for_each(|(_, active)| active.retain(|_, it| it.firing.is_some()));
    }

    /// Returns the alerts that are currently firing, as they were emitted but with their latest values.
    pub(crate) fn firing(&self) -> Vec<Alert> {
        let active = self.rules.iter().flat_map(|(_, active)| active.values());
        active.filter_map(|series| series.firing.clone()).collect()
    }
}

/// An alerting rule: fires while a [`Signal`] is above or below a threshold.
///
/// Each series of the signal is evaluated separately. An alert is emitted when the rule starts firing for a series and
/// when it is resolved, and [optionally](Self::repeat_every) at intervals in between. Timing works as in Prometheus,
/// through [`for_at_least`](Self::for_at_least) (`for`) and [`keep_for`](Self::keep_for) (`keep_firing_for`).
///
/// The condition is false if a series has no value, or if its value is NaN.
///
/// A rule displays as its condition, such as `slow: percentile(99, request_seconds) > 0.5`. See
/// `mtaio::guide::monitoring#alerts` for an example.
#[doc(alias("alerting rule", "threshold"))]
#[derive(Clone, Debug)]
#[must_use = "a rule does nothing until it is added to a monitor"]
pub struct Rule {
    name: Arc<str>,
    signal: Signal,
    bound: f64,
    /// Whether the rule fires above or below the threshold.
    side: Ordering,
    for_at_least: Duration,
    keep_for: Duration,
    repeat_every: Option<Duration>,
    severity: Severity,
    labels: Vec<Pair>,
    message: Option<Arc<str>>,
}

impl Rule {
    /// Creates a rule that fires while `signal` is above `bound`.
    pub fn above(name: impl Into<Arc<str>>, signal: Signal, bound: f64) -> Self {
        Self {
            name: name.into(),
            signal,
            bound,
            side: Ordering::Greater,
            for_at_least: Duration::ZERO,
            keep_for: Duration::ZERO,
            repeat_every: None,
            severity: Severity::Warning,
            labels: Vec::new(),
            message: None,
        }
    }

    /// Creates a rule that fires while `signal` is below `bound`.
    pub fn below(name: impl Into<Arc<str>>, signal: Signal, bound: f64) -> Self {
        Self { side: Ordering::Less, ..Self::above(name, signal, bound) }
    }

    /// Fires only once the condition has been true for `time` continuously. Default: 0, immediately.
    pub const fn for_at_least(mut self, time: Duration) -> Self {
        self.for_at_least = time;
        self
    }

    /// Resolves only once the condition has been false for `time` continuously, so that a value flapping around the
    /// threshold raises only one alert. Default: 0, immediately.
    pub const fn keep_for(mut self, time: Duration) -> Self {
        self.keep_for = time;
        self
    }

    /// Repeats the alert every `period` while the condition remains true, with the current value and the same
    /// [`episode`](Alert::episode). Default: the alert is emitted once, when the rule starts firing.
    #[doc(alias("repeat_interval", "recurring"))]
    pub const fn repeat_every(mut self, period: Duration) -> Self {
        self.repeat_every = Some(period);
        self
    }

    /// Sets the severity of the alerts. Default: [`Severity::Warning`].
    pub const fn severity(mut self, severity: Severity) -> Self {
        self.severity = severity;
        self
    }

    /// Adds a label to the alerts. It replaces a label of the series with the same name.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.push((name.into().into(), value.into().into()));
        self
    }

    /// Sets the message of the alerts. Default: the condition as text.
    pub fn message(mut self, message: impl Into<Arc<str>>) -> Self {
        self.message = Some(message.into());
        self
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn check(&self, interval: Duration, kept: Duration) -> Result<(), ConfigError> {
        check(!self.name.is_empty(), "rule", "\"\"", "a name that is not empty")?;
        check(!self.bound.is_nan(), "bound", "NaN", "a number")?;
        for (field, time) in [("for_at_least", self.for_at_least), ("keep_for", self.keep_for)] {
            check(time <= MAX_DURATION, field, format!("{time:?}"), "at most 100 years")?;
        }
        if let Some(period) = self.repeat_every {
            let is_valid = (interval..=MAX_DURATION).contains(&period);
            let allowed = "the interval of the monitor to 100 years";
            check(is_valid, "repeat_every", format!("{period:?}"), allowed)?;
        }
        check_labels(self.labels.iter().map(|(name, _)| &**name))?;
        self.signal.check(interval, kept)
    }

    fn is_met_by(&self, value: f64) -> bool {
        value.partial_cmp(&self.bound) == Some(self.side)
    }

    fn condition(&self) -> String {
        let sign = if self.side.is_gt() { '>' } else { '<' };
        format!("{} {sign} {}", self.signal, self.bound)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.condition())
    }
}
