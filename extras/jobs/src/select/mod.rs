//! Bulk actions on the jobs that match a filter.

mod action;
mod errors;
mod scan;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::action::Action;
#[cfg(feature = "admin")]
pub(crate) use self::action::Progress;
pub use self::errors::{ErrorCount, ErrorSummary};
pub(crate) use self::scan::Scan;
use crate::JobQueue;
use crate::queue::Shared;
pub(crate) use crate::queue::criteria::Criteria;
use crate::store::{DelayReason, JobState, StoreError};

/// The jobs that are in one state and match all of your filters. See [`JobQueue::select`].
///
/// An action first reads the ids of the jobs that match, a page at a time, and then changes those
/// that still match, in small batches. So workers keep running, jobs that arrive in the meantime
/// are left alone, and no job is changed twice, even if it fails again. The action returns how many
/// jobs it has changed.
///
/// An action holds the ids in memory, and changes up to 250 jobs per call to the store. Running the
/// action again makes a fresh selection, which includes jobs that have died again. Steps, limits,
/// pauses and the order of keys still apply to jobs that were retried or made due.
///
/// # Errors
///
/// Each method fails with a [`StoreError`] if the store can't be reached, or if a filter or the
/// action doesn't apply to the state. Some jobs may have been changed by then. Run the action again
/// for the rest.
///
/// # Cancel safety
///
/// If the future of an action is dropped, some jobs may have been changed.
#[derive(Clone)]
#[must_use = "a selection does nothing until you call an action"]
pub struct Selection {
    queue: Arc<Shared>,
    state: JobState,
    group: Option<String>,
    criteria: Criteria,
    spread: Duration,
    /// How long before its first call a scan is taken to have begun.
    backdating: Duration,
}

impl<T> JobQueue<T> {
    /// Selects the jobs in one state, to count, retry, cancel or remove them in bulk.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{JobQueue, JobState};
    ///
    /// async fn recover(mails: &JobQueue<String>) -> anyhow::Result<()> {
    ///     let retried = mails.select(JobState::Dead).error_contains("503").retry().await?;
    ///     let hurried = mails.select(JobState::Delayed).awaiting_retry().run_now().await?;
    ///     println!("{} mails are on their way", retried + hurried);
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias("bulk", "filter"))]
    pub fn select(&self, state: JobState) -> Selection {
        Selection::new(&self.shared, state, None, Criteria::default())
    }
}

impl Selection {
    pub(crate) fn new(
        queue: &Arc<Shared>,
        state: JobState,
        group: Option<String>,
        criteria: Criteria,
    ) -> Self {
        let queue = Arc::clone(queue);
        Self { queue, state, group, criteria, spread: Duration::ZERO, backdating: Duration::ZERO }
    }

    /// Also leaves out the jobs that were pushed, or have died, within this time before the scan.
    #[cfg(feature = "admin")]
    pub(crate) const fn backdate(mut self, time: Duration) -> Self {
        self.backdating = time;
        self
    }

    /// Selects only the jobs of this group. Unlike the other filters, this filter lets the store
    /// skip other jobs without reading them.
    pub fn group(mut self, name: impl ToString) -> Self {
        self.group = Some(name.to_string());
        self
    }

    /// Selects only the jobs with this key.
    pub fn key(mut self, key: impl ToString) -> Self {
        self.criteria.key = Some(key.to_string());
        self
    }

    /// Selects only the jobs whose last error contains this text. Case matters.
    pub fn error_contains(mut self, text: impl Into<String>) -> Self {
        self.criteria.error_contains = Some(text.into());
        self
    }

    /// Selects only the jobs whose last error has this [pattern](ErrorCount::pattern) in the [summary](Self::errors).
    pub fn error_pattern(mut self, pattern: impl Into<String>) -> Self {
        self.criteria.error_patterns = vec![pattern.into()];
        self
    }

    /// Selects only the jobs that are delayed for this reason. That excludes jobs whose reason is unknown.
    pub const fn delay_reason(mut self, reason: DelayReason) -> Self {
        self.criteria.delay_reason = Some(reason);
        self
    }

    /// Selects only the delayed jobs that are [awaiting a retry](DelayReason::AwaitingRetry).
    pub const fn awaiting_retry(self) -> Self {
        self.delay_reason(DelayReason::AwaitingRetry)
    }

    /// Spreads the action evenly over this time, so that a service that has just recovered isn't flooded. The action's future
    /// takes that long, and has to be polled throughout. Default: as fast as possible.
    #[doc(alias = "throttle")]
    pub const fn spread_over(mut self, time: Duration) -> Self {
        self.spread = time;
        self
    }

    /// Counts the jobs. This reads all jobs in the state, or in the group.
    pub async fn count(&self) -> Result<usize, StoreError> {
        let (mut scan, mut count) = (Scan::new(self)?, 0);
        while let Some(jobs) = scan.next_page().await? {
            count += jobs.len();
        }
        Ok(count)
    }

    /// Groups the jobs by their last error. This reads at most 20,000 jobs, including those that don't match.
    pub async fn errors(&self) -> Result<ErrorSummary, StoreError> {
        errors::summarize(Scan::new(self)?).await
    }

    /// [Requeues](JobQueue::retry) the jobs, which have to be dead. They join their keys in the order in which they died, or
    /// with a [`group`](Self::group), in the order in which they were pushed.
    pub async fn retry(&self) -> Result<usize, StoreError> {
        self.apply(Action::Retry).await
    }

    /// [Cancels](JobQueue::cancel) the jobs.
    ///
    /// A job that has left the selected state, for example because it has started, is not cancelled.
    pub async fn cancel(&self) -> Result<usize, StoreError> {
        self.apply(Action::Cancel).await
    }

    /// [Removes](JobQueue::remove) the jobs.
    ///
    /// Like [`cancel`](Self::cancel), this skips a job that has left the selected state.
    pub async fn remove(&self) -> Result<usize, StoreError> {
        self.apply(Action::Remove).await
    }

    /// Makes the jobs [due now](JobQueue::run_now). They have to be delayed, and the selection has to name the
    /// [reason](Self::delay_reason), so that retrying today's failures can't send next month's reminders.
    pub async fn run_now(&self) -> Result<usize, StoreError> {
        self.apply(Action::RunNow).await
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Selection")
            .field("queue", &self.queue.info.name())
            .field("state", &self.state)
            .field("group", &self.group)
            .field("criteria", &self.criteria)
            .field("spread_over", &self.spread)
            .finish()
    }
}

/// The error for a filter or an action that doesn't apply.
fn invalid(field: &'static str, value: impl fmt::Debug, expected: &'static str) -> StoreError {
    let error = mtaio::ConfigError::new(field, format!("{value:?}"), expected);
    StoreError::refused(error.to_string())
}
