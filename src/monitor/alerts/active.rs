//! The life of one alert: a rule's state for one of its series.

use std::time::{Duration, SystemTime};

use mtaio_runtime::Instant;

use super::alert::{Alert, AlertState};
use super::rule::{Observation, Rule};
use crate::monitor::metrics::labels::{Labels, Pair};

/// How much longer an alert fires if its rule can't read a metric. Without a limit, a source that
/// has lost a field for good would never resolve it. A pending alert is kept for as long.
pub(super) const MAX_HOLD: Duration = Duration::from_hours(1);

/// A series for which a rule's condition has become true.
pub(crate) struct Active {
    /// When the condition became true.
    since: Instant,
    state: State,
    /// The alert as it was last emitted, but with the latest value. `None` while it is pending.
    pub(super) alert: Option<Alert>,
}

#[derive(Clone, Copy)]
enum State {
    /// The condition is true, but not yet for `for_at_least`. The time of `gaps` doesn't count.
    Pending { gaps: Duration },
    /// The alert is pending, and the rule has been unable to read a metric `since` then.
    Paused { since: Instant, earlier_gaps: Duration },
    /// The condition is true.
    Firing,
    /// The rule has been unable to read a metric `since` then. The alert keeps firing.
    Held { since: Instant },
    /// The condition has been false or unknown `since` then, and was first known to be false at
    /// `false_since`. The alert keeps firing until that is `keep_for` ago.
    Recovering { since: Instant, false_since: Instant },
    /// The alert has resolved, or never fired.
    Inactive,
}

#[derive(Clone, Copy, PartialEq)]
enum Condition {
    True,
    False,
    /// The rule can't read a metric.
    Unknown,
}

/// One evaluation of a rule, for one of its series.
pub(super) struct Evaluation<'a> {
    pub(super) rule: &'a Rule,
    pub(super) at: Instant,
    pub(super) wall_clock: SystemTime,
    /// The time between two readings.
    pub(super) interval: Duration,
    /// Whether the series needs a system metric that is unavailable, or a collector that panics.
    pub(super) is_blind: bool,
}

impl Active {
    pub(super) const fn pending(since: Instant) -> Self {
        Self { since, state: State::Pending { gaps: Duration::ZERO }, alert: None }
    }

    pub(super) const fn is_inactive(&self) -> bool {
        matches!(self.state, State::Inactive)
    }

    /// Processes a reading, and returns the alert to emit, if any. `observation` is `None` if the
    /// series has no value. `episodes` counts the alerts that have fired.
    pub(super) fn step(
        &mut self,
        now: &Evaluation<'_>,
        labels: &Labels,
        observation: Option<&Observation>,
        episodes: &mut u64,
    ) -> Option<Alert> {
        let condition = self.condition(observation, now.is_blind);
        self.state = self.next_state(condition, now);
        if self.state.has_resolved(condition, now) {
            self.state = State::Inactive;
        }

        let value = observation.filter(|_| condition != Condition::Unknown).map(|it| it.value);
        let Some(alert) = &mut self.alert else {
            let value = value.filter(|_| matches!(self.state, State::Firing))?;
            *episodes += 1;
            self.alert = Some(self.first_alert(now, labels, value, *episodes));
            return self.alert.clone();
        };
        alert.value = value.unwrap_or(alert.value);

        match self.state {
            State::Inactive => alert.state = AlertState::Resolved,
            // An alert that is only held repeats too, or its receiver may let it expire.
            State::Firing | State::Held { .. } if now.is_due_to_repeat(alert) => {}
            _ => return None,
        }
        alert.at = now.at;
        alert.wall_clock = now.wall_clock;
        Some(alert.clone())
    }

    fn condition(&self, observation: Option<&Observation>, is_blind: bool) -> Condition {
        let is_pending = matches!(self.state, State::Pending { .. } | State::Paused { .. });
        match observation.map(|it| if is_pending { it.fires } else { it.keeps_firing }) {
            Some(true) => Condition::True,
            _ if is_blind => Condition::Unknown,
            _ => Condition::False,
        }
    }

    fn next_state(&self, condition: Condition, now: &Evaluation<'_>) -> State {
        use Condition::{False, True, Unknown};
        use State::{Firing, Held, Inactive, Paused, Pending, Recovering};

        let at = now.at;
        let pending_or_firing = |gaps| {
            let is_due = at - self.since >= now.rule.for_at_least + gaps;
            if is_due { Firing } else { Pending { gaps } }
        };
        match (self.state, condition) {
            (Pending { gaps }, True) => pending_or_firing(gaps),
            (Pending { gaps }, Unknown) => Paused { since: at, earlier_gaps: gaps },
            (Paused { since, earlier_gaps }, True) => {
                pending_or_firing(earlier_gaps + (at - since))
            }
            (Firing | Held { .. } | Recovering { .. }, True) => Firing,
            (Pending { .. } | Paused { .. }, False) | (Inactive, _) => Inactive,
            (Firing, Unknown) => Held { since: at },
            (Firing, False) => Recovering { since: at, false_since: at },
            (Held { since }, False) => Recovering { since, false_since: at },
            (Paused { .. } | Held { .. }, Unknown) | (Recovering { .. }, False | Unknown) => {
                self.state
            }
        }
    }

    fn first_alert(
        &self,
        now: &Evaluation<'_>,
        labels: &Labels,
        value: f64,
        episode: u64,
    ) -> Alert {
        let rule = now.rule;
        // A rule label overrides a series label with the same name.
        let is_kept = |(name, _): &&Pair| rule.labels.iter().all(|(own, _)| own != name);
        let labels = labels.pairs().iter().filter(is_kept).chain(&rule.labels).cloned();

        Alert {
            name: rule.name.clone(),
            state: AlertState::Firing,
            severity: rule.severity,
            labels: Labels::of(labels),
            message: rule.message.clone().unwrap_or_else(|| rule.condition().into()),
            value,
            episode,
            since: self.since,
            at: now.at,
            wall_clock: now.wall_clock,
        }
    }
}

impl State {
    fn has_resolved(self, condition: Condition, now: &Evaluation<'_>) -> bool {
        let keep_for = now.rule.keep_for;
        let is_held_too_long = |since| now.at - since >= keep_for + MAX_HOLD;
        match self {
            Self::Paused { since, .. } => now.at - since >= MAX_HOLD,
            Self::Held { since } => is_held_too_long(since),
            Self::Recovering { since, false_since } => {
                let has_recovered =
                    condition == Condition::False && now.at - false_since >= keep_for;
                has_recovered || is_held_too_long(since)
            }
            Self::Pending { .. } | Self::Firing | Self::Inactive => false,
        }
    }
}

impl Evaluation<'_> {
    /// Allows half an interval of slack, so that a slightly early reading doesn't delay the
    /// repeated alert by a whole interval.
    fn is_due_to_repeat(&self, alert: &Alert) -> bool {
        let due = self.rule.repeat_every.map(|period| alert.at + period);
        due.is_some_and(|due| self.at + self.interval / 2 >= due)
    }
}
