//! The commands of an operator, and the replacement of jobs.

use std::time::Duration;

use super::{DelayReason, JobState};

/// An operation for [`JobStore::control`](super::JobStore::control). A store returns an error for one that it doesn't know,
/// such as [`Refused`](super::StoreError::Refused). That error must not be retryable.
///
/// Pauses are stored, even for a queue or group without jobs. They only stop jobs from being taken.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// Pauses the queue. Returns 1, or 0 if it was already paused.
    Pause,
    /// Resumes the queue. Returns 1, or 0 if it was not paused.
    Resume,
    /// Cancels these jobs, and drops their [successors](Replace). Returns how many were cancelled or newly marked.
    ///
    /// A waiting, delayed or dead job ends immediately. A running job is only marked, and keeps its key and its slot:
    /// [`update`](super::JobStore::update) reports [`Hold::Cancelled`](super::Hold::Cancelled). If that attempt succeeds,
    /// the job has succeeded. After any other outcome, or when the lease expires, the job is cancelled.
    ///
    /// # Compensation
    ///
    /// A job is flagged for good when an update stores a step for it, or this command cancels
    /// it, and the caller [compensates](super::QueueInfo::compensates). A flagged job that has steps starts to *compensate*
    /// where it would have ended as cancelled, unless it was [removed](super::JobStore::remove):
    ///
    /// - It waits with a fresh set of attempts, and keeps its place in its key. A dead job joins the end of its key.
    /// - Earlier attempts have lost it, and it is no longer displaced or woken.
    /// - It stays [marked](super::JobRecord::is_cancelling), even if it dies and is requeued. Cancelling it again only drops
    ///   its successor.
    /// - Its attempts have [`Started::is_cancelled`](super::Started::is_cancelled) set. Outcomes and expired leases have
    ///   their usual effects, except that success ends the job as cancelled, without a result.
    Cancel(Vec<String>),
    /// Like [`retry`](super::JobStore::retry), but first deletes the steps and the progress of these dead jobs.
    Restart(Vec<String>),
    /// Pauses this group until it is resumed. Returns 1, or 0 if it was already paused.
    PauseGroup(String),
    /// Moves this group's ["not before" time](super::GroupRate) to the end of the delay, unless it is later already.
    /// Returns 1 if it was moved.
    DelayGroup(String, Duration),
    /// Ends this group's pause, and moves a future "not before" time to now. Returns 1 if the group was blocked by either.
    ///
    /// The empty name stands for the jobs that have no group. Support for it is optional: a store
    /// may return 0 instead.
    ResumeGroup(String),
    /// Makes these jobs ready if they are [awaiting a retry](DelayReason::AwaitingRetry) and not compensating, and
    /// marks them as [displaced](super::Started::is_displaced). Returns how many there were.
    ///
    /// The mark stays when the job dies. It is cleared when the job fails, is snoozed or is requeued.
    Displace(Vec<String>),
    /// Like [`remove`](super::JobStore::remove), but only for jobs that are dead.
    RemoveDead(Vec<String>),
    /// Makes these jobs due, in this order, if they are delayed for this reason, or for any reason if it is `None`.
    /// Returns how many there were.
    ///
    /// A job keeps its attempts, its steps and its place in its key. One that was pushed with a delay joins its key now.
    /// A job that sleeps, or has steps and an unknown reason, is marked as [woken](super::Started::is_woken) until it
    /// stores a step or is snoozed.
    RunNow(Vec<String>, Option<DelayReason>),
    /// Like [`Cancel`](Self::Cancel), but only for jobs that meet the condition.
    CancelIf(Vec<String>, Condition),
    /// Like [`remove`](super::JobStore::remove), but only for jobs that meet the condition.
    RemoveIf(Vec<String>, Condition),
}

/// What a job's [record](super::JobRecord) must show for a [`Command`] to apply to it.
///
/// The store checks and changes each job atomically. It leaves other jobs and their successors alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// The job's state.
    pub state: JobState,
    /// If set, the job must be delayed for this reason.
    pub delay_reason: Option<DelayReason>,
}

impl Condition {
    /// Creates a condition that all jobs in this state meet.
    pub const fn new(state: JobState) -> Self {
        Self { state, delay_reason: None }
    }
}

/// Makes a [new job](super::NewJob::replace) replace the job that holds its id. [`Pushed::is_new`](super::Pushed::is_new)
/// is then always true.
///
/// | the job that holds the id | the new job |
/// | --- | --- |
/// | none, or it has ended | is pushed as usual |
/// | is dead | is pushed as usual; the dead job is deleted unless the push is rejected |
/// | has not started | takes its place and its anchor |
/// | has started | becomes its only successor; if it replaces an earlier successor, it takes that one's anchor |
///
/// A job's *anchor* is its push time, unless it has inherited one. A successor keeps its anchor when it takes over.
///
/// A job *has started* if it is running, has used an attempt, has steps or has a successor. No limit rejects a job in the
/// last two cases. A job that was [removed](super::JobStore::remove) may count as running until its attempt has ended.
///
/// A replacement goes to the end of its per-key queue and its group, unless the old job was waiting, the new one is due, and
/// both have the same key, group and priority.
///
/// A successor is not counted or listed. When its predecessor succeeds, dies or is cancelled, the successor is pushed in
/// the same step, regardless of limits, and nothing remains of the predecessor.
///
/// - Every replacement has its own [push time](super::Started::pushed_at) and age.
/// - A successor also takes over as soon as its predecessor is not running and has no steps: when it is pushed, after any
///   outcome, or when the lease expires. One that was stored in an earlier format may wait for the next outcome.
/// - A successor with its predecessor's key gets its place in that key when it is pushed, or if it is delayed, when it is
///   due. It passes the place on to a successor that replaces it, under the same conditions as a waiting job. Any other
///   successor joins its key when it takes over, and so may a delayed one whose predecessor was not the key's head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replace {
    /// If the job inherits an anchor, it is due at most this long after that time.
    pub max_postponement: Option<Duration>,
}
