//! Which handler an attempt runs, and what a cancellation means to it.
//!
//! | role | handler | sees a cancellation | a new step then | `Ok` | `JobError::Cancelled` |
//! | --- | --- | --- | --- | --- | --- |
//! | `Plain` | main | when it arrives | fails until seen | succeeds | is an ordinary error |
//! | `Undoable` | main | when it arrives | always fails | succeeds unless seen | cancels the job |
//! | `Undoing` | `on_cancel` | never | runs | ends the job as cancelled | is an ordinary error |
//! | `Compensable` | main | when it arrives | fails until seen | succeeds unless seen with stored steps | is an ordinary error |
//! | `Compensating` | main | from its start | fails until seen | ends the job as cancelled | ends the job as cancelled |
//!
//! A handler has *seen* a cancellation once it has been told: it has asked, or a step has failed.
//!
//! An ordinary error leads to a retry or a dead job. But once a cancellation has arrived, every
//! outcome but success releases the job, and the store ends it or queues its cleanup. None arrives
//! during a [cleanup](Role::is_cleanup), whose job is already cancelled.

use crate::queue::settings::Settings;

/// The purpose of an attempt. It is fixed when the job is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Does the job's work, in a queue that doesn't clean up after a cancellation.
    Plain,
    /// Does the job's work, in a queue with `on_cancel`.
    Undoable,
    /// Cleans up after a cancellation, with the `on_cancel` handler.
    Undoing,
    /// Does the job's work, in a queue that has only the deprecated `compensate_on_cancel`.
    Compensable,
    /// Cleans up after a cancellation, with the main handler. The store decides that a job needs
    /// this, so it happens even if this instance lacks `compensate_on_cancel`.
    Compensating,
}

impl Role {
    pub(super) const fn new(settings: &Settings, was_cancelled_earlier: bool) -> Self {
        match (was_cancelled_earlier, settings.has_on_cancel) {
            (true, true) => Self::Undoing,
            (true, false) => Self::Compensating,
            (false, true) => Self::Undoable,
            (false, false) if settings.compensate_on_cancel => Self::Compensable,
            (false, false) => Self::Plain,
        }
    }

    /// Whether the job was cancelled before this attempt. Stores call that a compensation.
    pub(super) const fn is_cleanup(self) -> bool {
        matches!(self, Self::Undoing | Self::Compensating)
    }
}
