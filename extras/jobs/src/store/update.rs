//! The updates that a running attempt sends to the store.

use super::Start;

/// A message from a running attempt, for [`JobStore::update`](super::JobStore::update).
///
/// It is applied completely if the attempt holds its job, and otherwise not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The attempt.
    pub start: Start,
    /// Whether to renew the lease. An update that doesn't renew has no progress and no steps: it only asks, so the store
    /// need not write.
    pub renews: bool,
    /// The progress in millionths, if it has changed. It is kept across attempts.
    pub progress: Option<u32>,
    /// Steps to store, each in place of any step with the same name. If there are any, the job's attempt count is reset
    /// to 1.
    ///
    /// The cost must not depend on how many steps the job already has. Steps are deleted when the job ends, but a dead job
    /// keeps them.
    pub steps: Vec<StoredStep>,
    /// Whether the handler has ended, and the worker asks whether the job is about to die. Such an update doesn't renew.
    ///
    /// It only matters to a store that has [its own way](crate::JobExt::outcome_on_success) to finish a job. That store
    /// replies with [`Hold::Finished`] or [`Hold::Finishing`], or else no longer lets this attempt finish the job that way.
    pub is_last: bool,
}

impl Update {
    /// Creates an update that only renews the lease.
    pub const fn new(start: Start) -> Self {
        Self { start, renews: true, progress: None, steps: Vec::new(), is_last: false }
    }
}

/// The reply to an [`Update`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hold {
    /// The attempt holds its job.
    Held,
    /// The attempt holds its job, and should stop because the job was [cancelled](super::Command::Cancel).
    Cancelled,
    /// The attempt has lost its job.
    Lost,
    /// The attempt has already finished its job, in a transaction of the user's. See [`Update::is_last`].
    Finished,
    /// A transaction of the user's that would finish the job is still open. See [`Update::is_last`].
    Finishing,
}

/// A completed step of a job. The queue limits how many steps a job has, and their size.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredStep {
    /// The name: 0 to 200 bytes. The queue keeps the job's cursor under the empty name.
    pub name: String,
    /// The value, which only the queue interprets.
    pub value: Vec<u8>,
}

impl StoredStep {
    /// Creates a step.
    pub fn new(name: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        Self { name: name.into(), value: value.into() }
    }
}
