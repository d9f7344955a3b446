//! Which handler an attempt runs, and what a cancellation means to it.
//!
//! An *undo* is an attempt that reverses the steps of a cancelled job. Stores call it a
//! compensation.
//!
//! | role | runs | can learn of a cancellation | new steps after a cancellation |
//! | --- | --- | --- | --- |
//! | `Plain` | the main handler | when it arrives | fail until the handler has been told, and then run |
//! | `Undoable` | the main handler | when it arrives | always fail |
//! | `Undoing` | the `on_cancel` handler | never | always run |
//!
//! A handler *has been told* once it has asked whether its job is cancelled, or a step has failed
//! because of the cancellation.
//!
//! | role | if the handler returns `Ok` | if it returns `JobError::Cancelled` |
//! | --- | --- | --- |
//! | `Plain` | the job succeeds | the job is cancelled |
//! | `Undoable` | the job succeeds, unless the handler has been told | the job is cancelled |
//! | `Undoing` | the job ends as cancelled | that is an ordinary error |
//!
//! An ordinary error leads to a retry or a dead job. But once a cancellation has arrived, every
//! outcome but success releases the job, and the store ends it or queues its undo. None arrives
//! during an [undo](Role::is_undo), whose job is already cancelled.

use crate::queue::settings::Settings;

/// The purpose of an attempt. It is fixed when the job is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Does the job's work, in a queue that doesn't undo cancelled jobs.
    Plain,
    /// Does the job's work, in a queue with `on_cancel`.
    Undoable,
    /// Undoes a cancelled job, with the `on_cancel` handler. The store decides that a job needs
    /// this, so an instance without the handler can have this role too.
    Undoing,
}

impl Role {
    pub(super) const fn new(settings: &Settings, was_cancelled_earlier: bool) -> Self {
        match (was_cancelled_earlier, settings.has_on_cancel) {
            (true, _) => Self::Undoing,
            (false, true) => Self::Undoable,
            (false, false) => Self::Plain,
        }
    }

    /// Whether the job was cancelled before this attempt.
    pub(super) const fn is_undo(self) -> bool {
        matches!(self, Self::Undoing)
    }
}
