//! Decides from a component's counters whether it keeps failing.

use std::time::Duration;

use mtaio_runtime::Instant;

use super::PATIENCE;

/// A failure rate is judged over at least this long, and at least `MIN_OUTCOMES` outcomes.
const PERIOD: Duration = Duration::from_mins(1);
const MIN_OUTCOMES: f64 = 5.0;

/// This many periods in a row must fail. A bad minute can spoil two.
const MIN_PERIODS: u32 = 3;

/// If this much work awaits a retry, one period is enough, since backoffs can delay the next ones.
const MIN_BACKLOG: f64 = 10.0;

/// Work that awaits a retry explains a silence of at most this long.
const MAX_BACKOFF: Duration = Duration::from_hours(1);

/// What a reading says about a component's failures.
#[derive(Clone, Copy)]
pub(super) struct Outcomes {
    pub(super) failures: f64,
    /// The failures and the successes.
    pub(super) total: f64,
    /// The work that may be awaiting a retry.
    pub(super) backlog: f64,
}

/// The counters of a component at one reading.
#[derive(Clone, Copy)]
struct Totals {
    at: Instant,
    failures: f64,
    successes: f64,
}

/// Follows the share of failures, one period at a time.
pub(super) struct FailureRate {
    /// The start of the current period.
    base: Totals,
    latest: Totals,
    /// The last reading that had new failures.
    last_failure: Option<Totals>,
    streak: Option<Streak>,
}

/// The latest periods, which all had too many failures.
#[derive(Clone, Copy)]
struct Streak {
    since: Instant,
    periods: u32,
    failures: f64,
    /// The share of failures in the last of them.
    share: f64,
}

impl FailureRate {
    pub(super) const fn new(at: Instant, Outcomes { failures, total, .. }: Outcomes) -> Self {
        let totals = Totals { at, failures, successes: total - failures };
        Self { base: totals, latest: totals, last_failure: None, streak: None }
    }

    /// Records a reading. While the share of failures stays above `bound`, returns since when, and
    /// that share.
    pub(super) fn update(
        &mut self,
        at: Instant,
        outcomes: Outcomes,
        bound: f64,
    ) -> Option<(Instant, f64)> {
        let Outcomes { failures, total, backlog } = outcomes;
        let now = Totals { at, failures, successes: total - failures };
        if failures > self.latest.failures {
            self.last_failure = Some(now);
        }

        // A counter that fell belongs to a new component.
        let Totals { failures: failed, successes: succeeded, .. } = self.latest;
        let is_new = failures < failed || total < failed + succeeded;
        self.latest = now;
        if is_new || self.has_calmed_down(backlog) {
            *self = Self::new(at, outcomes);
            return None;
        }

        self.end_period_if_due(bound);
        let streak = self.streak?;
        // The backlog can include work that is only scheduled for later.
        let awaits_retry = backlog.min(streak.failures);
        let is_certain = streak.periods >= MIN_PERIODS || awaits_retry >= MIN_BACKLOG;
        is_certain.then_some((streak.since, streak.share))
    }

    /// Whether nothing has failed lately. Silence doesn't count while failed work awaits its retry.
    fn has_calmed_down(&self, backlog: f64) -> bool {
        self.last_failure.is_none_or(|failed| {
            let is_backing_off = backlog > 0.0 && self.latest.successes <= failed.successes;
            self.latest.at - failed.at >= if is_backing_off { MAX_BACKOFF } else { PATIENCE }
        })
    }

    fn end_period_if_due(&mut self, bound: f64) {
        let Self { base, latest, .. } = *self;
        let failures = latest.failures - base.failures;
        let outcomes = failures + latest.successes - base.successes;
        if latest.at - base.at < PERIOD || outcomes < MIN_OUTCOMES {
            return;
        }

        // On a quiet service, a few failures reach a low bound by chance. Wait until it is clear.
        let share = (failures / outcomes).min(1.0);
        let recovered = bound / 2.0;
        if failures < MIN_OUTCOMES && share > recovered {
            return;
        }

        // A share that hovers around the bound is one incident.
        let is_listed = self.streak.is_some_and(|streak| streak.periods >= MIN_PERIODS);
        let has_failed = share > if is_listed { recovered } else { bound };

        let new = Streak { since: base.at, periods: 0, failures: 0.0, share };
        let mut streak = self.streak.unwrap_or(new);
        streak.periods = streak.periods.saturating_add(1);
        streak.failures += failures;
        streak.share = share;
        self.streak = has_failed.then_some(streak);
        self.base = latest;
    }
}

/// Counts how many of a periodic task's last runs have failed.
#[derive(Default)]
pub(super) struct FailedRuns {
    runs: f64,
    failures: f64,
    in_a_row: f64,
    /// The reading before the first of them, if there was one.
    since: Option<Instant>,
}

impl FailedRuns {
    /// Records a reading that follows one at `previous`. Unless the last run succeeded, returns
    /// since when the runs have failed, and their number.
    pub(super) fn update(
        &mut self,
        previous: Option<Instant>,
        runs: f64,
        failures: f64,
    ) -> Option<(Option<Instant>, f64)> {
        if runs < self.runs {
            *self = Self::default();
        }
        if self.in_a_row == 0.0 {
            self.since = previous;
        }

        let new_runs = runs - self.runs;
        let have_all_failed = failures - self.failures >= new_runs;
        self.in_a_row = if have_all_failed { self.in_a_row + new_runs } else { 0.0 };
        self.runs = runs;
        self.failures = failures;
        (self.in_a_row > 0.0).then_some((self.since, self.in_a_row))
    }
}
