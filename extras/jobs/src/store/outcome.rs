//! How an attempt ends.

use std::time::Duration;

/// Identifies an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Start {
    /// The id of the job.
    pub id: String,
    /// The fencing token.
    pub fence: u64,
}

impl Start {
    /// Identifies the attempt at the job `id` that has this fencing token.
    pub fn new(id: impl Into<String>, fence: u64) -> Self {
        Self { id: id.into(), fence }
    }
}

/// An attempt and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ended {
    /// The attempt.
    pub start: Start,
    /// How it ended.
    pub end: End,
}

impl Ended {
    /// Pairs an attempt with its outcome.
    pub const fn new(start: Start, end: End) -> Self {
        Self { start, end }
    }
}

/// The outcome of an attempt. A store returns an error for an outcome that it doesn't know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// The job succeeded.
    Finished,
    /// The attempt failed, and the job is due again after a delay. The job holds its key until then.
    #[non_exhaustive]
    Failed {
        /// The delay, by the store's wall clock.
        retry_after: Duration,
        /// The error.
        error: String,
        /// See [`End::history`].
        history: Vec<u8>,
    },
    /// The job becomes a dead job and releases its key.
    #[non_exhaustive]
    GivenUp {
        /// The error.
        error: String,
        /// See [`End::history`].
        history: Vec<u8>,
        /// Whether the job had no attempt left when it was taken, so that its handler didn't run.
        /// The store should not count this attempt then. Only the dead job's status depends on it.
        is_over_limit: bool,
    },
    /// The job is released: it is due again immediately, and the attempt doesn't count.
    GivenBack,
    /// Like [`Failed`](Self::Failed), but the attempt doesn't count.
    #[non_exhaustive]
    Postponed {
        /// The delay, by the store's wall clock.
        delay: Duration,
        /// The reason, which is stored as the job's last error.
        reason: String,
        /// See [`End::history`].
        history: Vec<u8>,
    },
    /// Like [`Postponed`](Self::Postponed), but the job's last error stays.
    #[non_exhaustive]
    Snoozed {
        /// The delay, by the store's wall clock.
        delay: Duration,
        /// Whether the [reason](super::DelayReason) for the delay is a sleep rather than a snooze.
        is_sleep: bool,
        /// See [`End::history`].
        history: Vec<u8>,
    },
    /// Like [`Finished`](Self::Finished), with a result that is kept as long as the id.
    #[non_exhaustive]
    Succeeded {
        /// The encoded result, which may be empty.
        result: Vec<u8>,
    },
}

impl End {
    /// Creates an [`End::Failed`].
    pub fn failed(error: impl Into<String>, retry_after: Duration) -> Self {
        Self::Failed { retry_after, error: error.into(), history: Vec::new() }
    }

    /// Creates an [`End::GivenUp`].
    pub fn given_up(error: impl Into<String>) -> Self {
        Self::GivenUp { error: error.into(), history: Vec::new(), is_over_limit: false }
    }

    /// Creates an [`End::Postponed`].
    pub fn postponed(reason: impl Into<String>, delay: Duration) -> Self {
        Self::Postponed { delay, reason: reason.into(), history: Vec::new() }
    }

    /// Creates an [`End::Snoozed`].
    pub const fn snoozed(delay: Duration) -> Self {
        Self::Snoozed { delay, is_sleep: false, history: Vec::new() }
    }

    /// Creates an [`End::Snoozed`] for a job that sleeps.
    pub const fn sleeping(delay: Duration) -> Self {
        Self::Snoozed { delay, is_sleep: true, history: Vec::new() }
    }

    /// Creates an [`End::Succeeded`].
    pub fn succeeded(result: impl Into<Vec<u8>>) -> Self {
        Self::Succeeded { result: result.into() }
    }

    /// Returns the history of the job's attempts: up to 2,048 bytes that only the queue interprets.
    ///
    /// Unless it is empty, it replaces the job's stored history. That is deleted when the job ends or is replaced, but a
    /// dead job keeps it, even if it is requeued or restarted.
    pub fn history(&self) -> &[u8] {
        match self {
            Self::Failed { history, .. }
            | Self::GivenUp { history, .. }
            | Self::Postponed { history, .. }
            | Self::Snoozed { history, .. } => history,
            Self::Finished | Self::Succeeded { .. } | Self::GivenBack => &[],
        }
    }

    /// Sets the [history](Self::history). A success or a release has none, and stays as it is.
    #[must_use]
    pub fn with_history(mut self, bytes: Vec<u8>) -> Self {
        match &mut self {
            Self::Failed { history, .. }
            | Self::GivenUp { history, .. }
            | Self::Postponed { history, .. }
            | Self::Snoozed { history, .. } => *history = bytes,
            Self::Finished | Self::Succeeded { .. } | Self::GivenBack => {}
        }
        self
    }
}
