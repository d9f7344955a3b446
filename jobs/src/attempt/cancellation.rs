//! How a handler learns that its job was cancelled.
//!
//! It is told once per attempt: either it asks, or a step, sleep or checkpoint fails. From then on steps run as usual, since
//! they may be undoing earlier ones.

use super::running::Running;
use crate::JobError;

impl Running {
    /// Whether the job was cancelled during this attempt, which then has a grace period to end.
    pub(super) fn is_cancelled(&self) -> bool {
        self.state().cancelled_at.is_some()
    }

    /// Returns whether the handler should stop, and records that it has seen a cancellation.
    pub(crate) fn observe_cancellation(&self) -> bool {
        let is_cancelled = self.is_compensating || self.is_cancelled();
        self.state().has_seen_cancellation |= is_cancelled;
        is_cancelled || self.is_over()
    }

    pub(super) fn has_unseen_cancellation(&self) -> bool {
        let state = self.state();
        (self.is_compensating || state.cancelled_at.is_some()) && !state.has_seen_cancellation
    }

    /// Whether a handler that returns `Ok` may have undone its work, so that the job must not count as succeeded.
    pub(super) fn may_have_compensated(&self) -> bool {
        let state = self.state();
        self.context.settings.compensate_on_cancel
            && state.has_seen_cancellation
            && !state.steps.is_empty()
    }

    /// Fails if the job was cancelled and the handler doesn't know yet.
    ///
    /// The error is held back until concurrent branches of the handler have come to their next step, so that they fail too.
    pub(super) async fn check_cancellation(&self) -> Result<(), JobError> {
        if !self.has_unseen_cancellation() {
            return Ok(());
        }
        // A step can't wait for the step that contains it.
        let is_nested = self.state().steps.is_being_polled();
        if !is_nested {
            self.wait_until(|running| running.is_over() || running.state().steps.is_idle()).await;
        }
        self.yield_to_sleeps_before(u64::MAX).await;
        self.state().has_seen_cancellation = true;
        Err(JobError::Cancelled)
    }
}
