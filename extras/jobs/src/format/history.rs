//! The recent attempts of a job, and their encoding. See docs/internals/formats.md.

use std::time::{Duration, SystemTime};

/// An attempt that has ended. See [`JobStatus::history`](crate::JobStatus::history).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastAttempt {
    /// When it started, by the store's clock. Unknown if it was interrupted.
    pub started_at: Option<SystemTime>,
    /// How long it ran. Unknown if it was interrupted.
    pub duration: Option<Duration>,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// The first 200 bytes of its error, if it failed or left the job to another release.
    pub error: Option<String>,
}

/// How a [`PastAttempt`] ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// It returned an error, panicked or timed out.
    Failed,
    /// It [snoozed](crate::JobExt::snooze) the job.
    Snoozed,
    /// It went to [sleep](crate::JobExt::sleep).
    Slept,
    /// Its process died or lost the lease.
    Interrupted,
}

const MAX_ATTEMPTS: usize = 10;
const MAX_BYTES: usize = 2_048;
pub(crate) const MAX_ERROR_LENGTH: usize = 200;

/// The stored name of each outcome.
const OUTCOMES: [(AttemptOutcome, &str); 4] = [
    (AttemptOutcome::Failed, "failed"),
    (AttemptOutcome::Snoozed, "snoozed"),
    (AttemptOutcome::Slept, "slept"),
    (AttemptOutcome::Interrupted, "interrupted"),
];

/// The names of rows that are not attempts: see [`mark_as_dying`].
const DYING: &str = "dying";
const UNDO_DYING: &str = "undo_dying";

/// The outcome, the start and the duration in milliseconds, and the error.
type Row = (String, Option<u64>, Option<u64>, Option<String>);

impl PastAttempt {
    pub(crate) const INTERRUPTED: Self = Self {
        started_at: None,
        duration: None,
        outcome: AttemptOutcome::Interrupted,
        error: None,
    };

    fn into_row(self) -> Row {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let started = self.started_at.and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
        let name = OUTCOMES.iter().find(|(outcome, _)| *outcome == self.outcome);
        let name = name.map_or("", |(_, name)| name).to_owned();
        (name, started.map(millis), self.duration.map(millis), self.error)
    }

    /// Returns `None` for an outcome that a newer release has added.
    fn from_row((name, started, duration, error): Row) -> Option<Self> {
        let (outcome, _) = OUTCOMES.into_iter().find(|(_, known)| *known == name)?;
        let started_at =
            started.and_then(|at| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(at)));
        Some(Self { started_at, duration: duration.map(Duration::from_millis), outcome, error })
    }
}

/// A job can run without its history, so one that can't be read counts as empty.
fn rows(history: &[u8]) -> Vec<Row> {
    serde_json::from_slice(history).unwrap_or_default()
}

pub(crate) fn decode(history: &[u8]) -> Vec<PastAttempt> {
    rows(history).into_iter().filter_map(PastAttempt::from_row).collect()
}

/// Returns the history with more attempts, and without the oldest ones that no longer fit.
pub(crate) fn append(history: &[u8], attempts: impl IntoIterator<Item = PastAttempt>) -> Vec<u8> {
    let mut rows = rows(history);
    rows.retain(|(name, ..)| name != DYING && name != UNDO_DYING);
    rows.extend(attempts.into_iter().map(PastAttempt::into_row));
    encode(&rows, MAX_ATTEMPTS)
}

/// Returns the history with a mark that only the `on_dead` hook is left to run. The next
/// [`append`] removes it.
pub(crate) fn mark_as_dying(history: &[u8], is_undo: bool) -> Vec<u8> {
    let mut rows = rows(history);
    rows.push((dying_mark(is_undo).to_owned(), None, None, None));
    encode(&rows, MAX_ATTEMPTS + 1)
}

pub(crate) fn is_dying(history: &[u8], is_undo: bool) -> bool {
    !history.is_empty()
        && rows(history).last().is_some_and(|(name, ..)| name == dying_mark(is_undo))
}

/// There are two marks, because a job that is cancelled while it is dying has to be undone.
const fn dying_mark(is_undo: bool) -> &'static str {
    if is_undo { UNDO_DYING } else { DYING }
}

/// Even no rows have an encoding, because a store keeps the old history if the new one is empty.
fn encode(rows: &[Row], max_rows: usize) -> Vec<u8> {
    (rows.len().saturating_sub(max_rows)..=rows.len())
        .filter_map(|first| serde_json::to_vec(&rows[first..]).ok())
        .find(|bytes| bytes.len() <= MAX_BYTES)
        .unwrap_or_default()
}
