use std::error::Error;
use std::fmt;
use std::ops::Deref;

use mtaio::__private::IntoClosed;
use mtaio::scope::{CloseFailure, CloseOutput};
use mtaio::with_causes;
use thiserror::Error;

use crate::JobStats;
use crate::attempt::Tally;
use crate::queue::Shared;

/// The result of a [run](crate::JobQueue::run). It counts attempts, so one job may appear in several fields.
///
/// An attempt counts as what the store made of it. For example, one that fails after its job was cancelled counts as cancelled.
///
/// If the run is a [task of a scope](mtaio::ResourceScope::add_task), the scope fails on an
/// [`error`](Self::error), or on [`unconfirmed`](Self::unconfirmed) outcomes. Jobs that were
/// released are not lost, so they are no error.
#[derive(Debug, Default)]
#[must_use = "it may hold the error that ended the run: call `into_result`"]
#[non_exhaustive]
pub struct RunReport {
    /// Jobs that succeeded.
    pub succeeded: u64,
    /// Attempts that failed and will be retried.
    pub failed: u64,
    /// Jobs that became [dead jobs](crate::JobQueue::dead).
    pub given_up: u64,
    /// Attempts that ended with a snooze or a durable sleep.
    pub snoozed: u64,
    /// Attempts that ended because their job was cancelled.
    pub cancelled: u64,
    /// Jobs that were released during the shutdown. They are due again, and the attempt doesn't count.
    pub given_back: u64,
    /// Jobs that were dropped because they lost their lease: the process stalled, the store was unreachable, or the job was
    /// removed.
    pub lost: u64,
    /// Attempts whose outcome could not be stored. These jobs will run again.
    pub unconfirmed: u64,
    /// The error that ended the run, if any.
    pub error: Option<Box<dyn Error + Send + Sync>>,
}

impl RunReport {
    /// Adds up the counts, and keeps the first error.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            succeeded: self.succeeded + other.succeeded,
            failed: self.failed + other.failed,
            given_up: self.given_up + other.given_up,
            snoozed: self.snoozed + other.snoozed,
            cancelled: self.cancelled + other.cancelled,
            given_back: self.given_back + other.given_back,
            lost: self.lost + other.lost,
            unconfirmed: self.unconfirmed + other.unconfirmed,
            error: self.error.or(other.error),
        }
    }

    /// Returns the counts, or the error that ended the run.
    ///
    /// # Errors
    ///
    /// [`WorkerError`] if the workers could not continue. Jobs that fail are not an error of the run.
    pub fn into_result(mut self) -> Result<RunSummary, WorkerError> {
        match self.error.take() {
            Some(source) => Err(WorkerError { source }),
            None => Ok(RunSummary(self)),
        }
    }
}

impl CloseOutput for RunReport {}

impl IntoClosed for RunReport {
    fn into_closed(self) -> Result<(), CloseFailure> {
        let summary = self.into_result().map_err(|error| CloseFailure::Failed(error.into()))?;
        match summary.unconfirmed {
            0 => Ok(()),
            count => Err(CloseFailure::Failed(Unconfirmed(count).into())),
        }
    }
}

#[derive(Debug, Error)]
#[error("the store did not confirm the outcomes of {0} job(s), so they may run again")]
struct Unconfirmed(u64);

/// The report of a run that ended without an error, and so is safe to ignore. It dereferences to the [`RunReport`].
#[derive(Debug)]
pub struct RunSummary(pub(crate) RunReport);

impl Deref for RunSummary {
    type Target = RunReport;

    fn deref(&self) -> &RunReport {
        &self.0
    }
}

/// The workers of a queue stopped because of an error that is permanent, such as a damaged store,
/// or an invalid setting such as 0 workers.
///
/// Its [`source`](Error::source) is the cause, usually a [`StoreError`](crate::store::StoreError).
#[derive(Debug, Error)]
pub struct WorkerError {
    source: Box<dyn Error + Send + Sync>,
}

impl fmt::Display for WorkerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        f.write_str("the job workers stopped")
    }
}

impl Tally {
    /// Adds one to the run's report and to the queue's statistics.
    pub(super) fn count(self, queue: &Shared, report: &mut RunReport) {
        *self.in_report(report) += 1;
        self.count_in(queue);
    }

    const fn in_report(self, report: &mut RunReport) -> &mut u64 {
        match self {
            Self::Succeeded => &mut report.succeeded,
            Self::Failed => &mut report.failed,
            Self::Dead => &mut report.given_up,
            Self::Snoozed => &mut report.snoozed,
            Self::Cancelled => &mut report.cancelled,
            Self::Released => &mut report.given_back,
            Self::Lost => &mut report.lost,
        }
    }

    fn count_in(self, queue: &Shared) {
        let counter: fn(&mut JobStats) -> &mut u64 = match self {
            Self::Succeeded => |stats| &mut stats.succeeded,
            Self::Failed => |stats| &mut stats.failed,
            Self::Dead => |stats| &mut stats.given_up,
            Self::Snoozed => |stats| &mut stats.snoozed,
            // The process that cancels a job counts it.
            Self::Cancelled => return,
            Self::Released => |stats| &mut stats.given_back,
            Self::Lost => |stats| &mut stats.lost,
        };
        queue.increment(counter);
    }
}
