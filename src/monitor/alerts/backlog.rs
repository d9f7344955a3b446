//! The alerts that one handler hasn't accepted yet, and the rules for their retries.

use std::collections::VecDeque;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::alert::{Alert, AlertState};

/// How many alerts can wait for one handler. Beyond that, the oldest is dropped.
const MAX_WAITING: usize = 1_024;

/// No retry starts later than this after the alert, or its latest repeat, was emitted.
const MAX_AGE: Duration = Duration::from_hours(1);

const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The undelivered alerts of one handler, oldest first. Of the alerts of one series, only the
/// oldest is ever passed to the handler. A retry never overlaps another call of the handler.
#[derive(Default)]
pub(super) struct Backlog {
    entries: VecDeque<Entry>,
    last_id: u64,
    pub(super) dropped: u64,
}

struct Entry {
    id: u64,
    alert: Alert,
    state: State,
    /// The delay after the next failure.
    backoff: Duration,
    expires: Instant,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    /// The emitter is calling the handler.
    FirstCall,
    /// An earlier alert of the same series is undelivered.
    Blocked,
    /// The next call is due at this time.
    Due(Instant),
    /// The delivery task is calling the handler.
    Retrying,
}

/// How a call of the handler ended.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Delivered,
    Failed {
        retry_after: Duration,
    },
    GaveUp,
    /// The call panicked, or was cancelled.
    Aborted,
}

/// An alert that the handler will never get.
pub(super) struct Loss {
    pub(super) alert: Alert,
    pub(super) reason: &'static str,
}

impl Backlog {
    /// Adds an alert that is being emitted. Returns its id if the handler may be called immediately.
    pub(super) fn add(&mut self, alert: Alert, now: Instant) -> Option<u64> {
        let expires = now.saturating_add(MAX_AGE);
        let is_retrying = self.entries.iter().any(|entry| entry.state == State::Retrying);
        let previous = self.entries.iter_mut().rfind(|it| is_same_series(&it.alert, &alert));
        let state = match previous {
            // A repeat replaces the alert, so that repeats don't crowd out other alerts.
            Some(it) if (it.alert.episode, it.alert.state) == (alert.episode, alert.state) => {
                it.alert = alert;
                it.expires = expires;
                return None;
            }
            Some(_) => State::Blocked,
            None if is_retrying => State::Due(Instant::ZERO),
            None => State::FirstCall,
        };

        self.last_id += 1;
        let id = self.last_id;
        self.entries.push_back(Entry { id, alert, state, backoff: FIRST_BACKOFF, expires });
        (state == State::FirstCall).then_some(id)
    }

    /// Returns when the next retry is due, or `None` during a first call.
    pub(super) fn next_due(&self) -> Option<Instant> {
        if self.entries.iter().any(|entry| entry.state == State::FirstCall) {
            return None;
        }
        let due = |entry: &Entry| if let State::Due(at) = entry.state { Some(at) } else { None };
        self.entries.iter().filter_map(due).min()
    }

    /// Starts the next retry if it is due by `time`, and returns its id. The oldest alert wins a tie.
    pub(super) fn start_retry(&mut self, time: Instant) -> Option<(u64, Alert)> {
        let due = self.next_due().filter(|due| *due <= time)?;
        let entry = self.entries.iter_mut().find(|it| it.state == State::Due(due))?;
        entry.state = State::Retrying;
        Some((entry.id, entry.alert.clone()))
    }

    /// Schedules the next retry of an alert, or removes it.
    pub(super) fn end_call(&mut self, id: u64, outcome: Outcome, now: Instant) -> Option<Loss> {
        let index = self.entries.iter().position(|entry| entry.id == id)?;
        let reason = match outcome {
            Outcome::Delivered => {
                self.remove(index);
                return None;
            }
            Outcome::Failed { retry_after } => {
                let entry = &mut self.entries[index];
                let due = now.saturating_add(entry.backoff.max(retry_after));
                if due <= entry.expires {
                    entry.state = State::Due(due);
                    entry.backoff = (entry.backoff * 2).min(MAX_BACKOFF);
                    return None;
                }
                "its retries ran out of time"
            }
            Outcome::GaveUp => "the handler gave up",
            Outcome::Aborted => "the handler panicked or was cancelled",
        };
        self.discard(index, reason)
    }

    /// Drops the oldest alert that isn't in a call, if too many are waiting.
    pub(super) fn trim(&mut self) -> Option<Loss> {
        if self.waiting() <= MAX_WAITING {
            return None;
        }
        let is_idle = |entry: &Entry| matches!(entry.state, State::Blocked | State::Due(_));
        self.discard(self.entries.iter().position(is_idle)?, "too many alerts are waiting")
    }

    /// Makes all retries due immediately, and restarts their backoffs.
    pub(super) fn hurry(&mut self) {
        for entry in &mut self.entries {
            entry.backoff = FIRST_BACKOFF;
            if let State::Due(at) = &mut entry.state {
                *at = Instant::ZERO;
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of alerts that have failed, or wait for another one's retry.
    pub(super) fn waiting(&self) -> usize {
        self.entries.iter().filter(|entry| entry.state != State::FirstCall).count()
    }

    fn discard(&mut self, index: usize, reason: &'static str) -> Option<Loss> {
        self.dropped += 1;
        self.remove(index).map(|alert| Loss { alert, reason })
    }

    /// Removes an alert, and lets the next one of its series proceed.
    fn remove(&mut self, index: usize) -> Option<Alert> {
        let Entry { alert, .. } = self.entries.remove(index)?;
        let oldest = self.entries.iter_mut().find(|it| is_same_series(&it.alert, &alert));
        if let Some(entry) = oldest.filter(|entry| entry.state == State::Blocked) {
            entry.state = State::Due(Instant::ZERO);
        }
        if self.entries.is_empty() {
            self.entries.shrink_to_fit();
        }
        Some(alert)
    }
}

/// Manual alerts all have the same name, but are independent of each other.
fn is_same_series(one: &Alert, other: &Alert) -> bool {
    let is_from_rule = |alert: &Alert| alert.state != AlertState::ByHand;
    is_from_rule(one) && is_from_rule(other) && one.name == other.name && one.labels == other.labels
}
