//! The errors of running jobs, and of waiting for them.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio::__private::Deferral;
use mtaio::time::Elapsed;
use mtaio::{ConfigError, Retryable, with_causes};
use thiserror::Error;

use crate::store::{JobState, StoreError};

/// An error with a job's steps, cursor or result.
///
/// If a handler returns it, the attempt fails like after any other error, except for [`Cancelled`](Self::Cancelled).
#[derive(Debug)]
#[non_exhaustive]
pub enum JobError {
    /// The function of a step failed. A [`GiveUp`](crate::GiveUp), [`RetryAfter`](crate::RetryAfter) or [`Snooze`] in it keeps
    /// its effect.
    #[non_exhaustive]
    Step {
        /// The name of the step.
        name: String,
        /// The function's error.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The name of a step has an invalid length, or `on_cancel` reuses one of the main handler.
    Invalid(ConfigError),
    /// This attempt has already used the name for a step or a sleep.
    ///
    /// In a loop, put the item's id in the name.
    #[non_exhaustive]
    DuplicateStep {
        /// The name.
        name: String,
    },
    /// The job has [`max_steps`](crate::JobQueueBuilder::max_steps) steps, so the new one did not run.
    ///
    /// For a long loop, use a cursor.
    #[non_exhaustive]
    TooManySteps {
        /// The limit.
        limit: usize,
    },
    /// The result is too large, or the job's steps and cursor are too large together.
    ///
    /// Store large values elsewhere.
    #[non_exhaustive]
    TooLarge {
        /// A description of the value, such as `the result`.
        what: String,
        /// A lower bound on its size.
        size: usize,
        /// The space that is left for it.
        limit: usize,
    },
    /// A value can't be encoded as JSON.
    #[non_exhaustive]
    Encode {
        /// A description of the value, such as `the result`.
        what: String,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
    /// A stored value doesn't have the requested type.
    ///
    /// Keep the type compatible. Rename a step only if it is safe to run again.
    #[non_exhaustive]
    Decode {
        /// A description of the value, such as `the result`.
        what: String,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The job's result was evicted because of [`max_result_bytes`](crate::JobQueueBuilder::max_result_bytes).
    ResultEvicted,
    /// The job is dead, cancelled, unknown or not finished. See [`JobStatus::into_result`](crate::JobStatus::into_result).
    ///
    /// An unknown job may have succeeded, and been [forgotten](crate::JobQueueBuilder::remember).
    #[non_exhaustive]
    NotSucceeded {
        /// The id.
        id: String,
        /// The state.
        state: JobState,
        /// The error of the last attempt that failed.
        last_error: Option<String>,
    },
    /// The job was [cancelled](crate::JobQueue::cancel), so the step, sleep or checkpoint did not take place.
    ///
    /// A handler that returns this error [cancels](crate::JobQueue::cancel) its own job. With
    /// [`on_cancel`](crate::JobQueueBuilder::on_cancel), all later steps fail too. Otherwise later
    /// steps run as usual. From a pipeline's batch of several jobs, it is an ordinary error.
    Cancelled,
    /// The attempt has ended or lost its lease, so it can't store anything.
    ///
    /// Return the error: the step runs again in the next attempt.
    AttemptOver,
    /// The store failed. The error is shared because several steps can fail with one write.
    ///
    /// In a handler, return the error: the step runs again in the next attempt.
    Store(Arc<StoreError>),
}

/// A full queue evicts what is closest to expiry, which can be the job that has just ended.
const REMEDIES: &str =
    "raise that limit, or give the job a kind of its own, or an id if it has none";

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Step { name, .. } => write!(f, "the step {name:?} failed"),
            Self::Invalid(error) => error.fmt(f),
            Self::DuplicateStep { name } => {
                write!(f, "the step name {name:?} was used twice in one attempt")
            }
            Self::TooManySteps { limit } => write!(
                f,
                "the job already has {limit} steps: use a cursor for loops, or raise `max_steps`"
            ),
            Self::TooLarge { what, size, limit } => write!(
                f,
                "can't store {what}: it takes at least {size} bytes, expected {limit} or fewer"
            ),
            Self::Encode { what, .. } => write!(f, "can't encode {what}"),
            Self::Decode { what, .. } => write!(f, "can't decode {what}"),
            Self::ResultEvicted => write!(
                f,
                "the result was evicted because the queue has reached `max_result_bytes`: {REMEDIES}"
            ),
            Self::NotSucceeded { id, state: JobState::Unknown, .. } => write!(
                f,
                "the job {id:?} is unknown: it was never pushed, or it has ended and been forgotten. \
                 That happens early if the queue has reached `max_ids` of `remember`: {REMEDIES}"
            ),
            Self::NotSucceeded { id, state, last_error } => {
                write!(f, "the job {id:?} has not succeeded: its state is {state:?}")?;
                last_error.iter().try_for_each(|error| write!(f, "; its last error: {error}"))
            }
            Self::Cancelled => f.write_str("the job was cancelled"),
            Self::AttemptOver => f.write_str("the job's attempt has ended or lost its lease"),
            Self::Store(error) => error.fmt(f),
        }
    }
}

impl Error for JobError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Step { source, .. }
            | Self::Encode { source, .. }
            | Self::Decode { source, .. } => Some(&**source),
            Self::Invalid(error) => error.source(),
            Self::Store(error) => error.source(),
            // This lets the worker recognize the error however it is wrapped.
            Self::Cancelled => Deferral::provide(Some(Deferral::Cancellation), &Cancellation, None),
            _ => None,
        }
    }
}

/// The retry verdict of [`JobError::Cancelled`].
struct Cancellation;

impl Retryable for Cancellation {
    fn is_retryable(&self) -> bool {
        false
    }

    fn is_outage(&self) -> bool {
        false
    }
}

impl From<ConfigError> for JobError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error)
    }
}

impl From<StoreError> for JobError {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

/// The error from [`JobQueue::wait`](crate::JobQueue::wait). The job itself is not affected.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The caller's deadline passed before the job ended.
    Elapsed(#[from] Elapsed),
    /// The store rejected the call, or stayed unreachable.
    Store(#[from] StoreError),
}

impl fmt::Display for WaitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        f.write_str(match self {
            Self::Elapsed(_) => "the job did not end in time",
            Self::Store(_) => "can't read the status of the job",
        })
    }
}

impl Retryable for WaitError {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Elapsed(elapsed) => elapsed.is_retryable(),
            Self::Store(error) => error.is_retryable(),
        }
    }

    fn is_outage(&self) -> bool {
        matches!(self, Self::Elapsed(_)) || self.is_retryable()
    }
}

/// An error that makes a job run again later without using up an attempt. See [`JobExt::snooze`](crate::JobExt::snooze).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the job is only snoozed if the handler returns this error"]
pub struct Snooze {
    pub(crate) delay: Duration,
}

impl fmt::Display for Snooze {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snoozed for {:?}", self.delay)
    }
}

impl Error for Snooze {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Deferral::provide(Some(Deferral::Snooze(self.delay)), self, None)
    }
}

impl Retryable for Snooze {
    /// Always `false`: the queue runs the job again, so a retry inside the handler should not.
    fn is_retryable(&self) -> bool {
        false
    }

    fn retry_after(&self) -> Option<Duration> {
        Some(self.delay)
    }

    fn is_throttled_by_service(&self) -> bool {
        false
    }

    fn is_outage(&self) -> bool {
        false
    }
}
