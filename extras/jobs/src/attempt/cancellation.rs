//! How a handler learns that its job was cancelled. The rules depend on its [role](super::role).

use std::sync::Arc;

use mtaio_runtime::{Instant, RuntimeExt};

use super::role::Role;
use super::running::{Running, State};
use crate::sync::BoxFuture;
use crate::{JobError, log};

impl Running {
    /// Whether the job was cancelled during this attempt, which then has a grace period to end.
    pub(super) fn cancellation_has_arrived(&self) -> bool {
        self.state().cancelled_at.is_some()
    }

    /// Returns whether the handler should stop, and records that it has seen a cancellation.
    pub(crate) fn observe_cancellation(&self) -> bool {
        let sees_one = self.cancellation_has_arrived();
        self.state().has_seen_cancellation |= sees_one;
        sees_one || self.is_over()
    }

    /// Whether a new step, sleep or checkpoint fails.
    ///
    /// Without `on_cancel`, steps run again once the handler has seen the cancellation, since they
    /// may be undoing earlier ones.
    pub(super) fn refuses_steps(&self) -> bool {
        let state = self.state();
        let has_arrived = state.cancelled_at.is_some();
        match self.role {
            Role::Plain => has_arrived && !state.has_seen_cancellation,
            Role::Undoable => has_arrived,
            Role::Undoing => false,
        }
    }

    /// Whether the job succeeds if the handler returns `Ok` now.
    pub(super) fn can_succeed(&self) -> bool {
        match self.role {
            Role::Plain => true,
            // The handler may have left out work.
            Role::Undoable => !self.state().has_seen_cancellation,
            Role::Undoing => false,
        }
    }

    /// Returns when the handler of a cancelled job is dropped.
    pub(super) fn end_of_grace(&self, state: &State) -> Option<Instant> {
        let cancelled_at = state.cancelled_at?;
        let start = state.step_polled_at.map_or(cancelled_at, |at| at.max(cancelled_at));
        let end = start.saturating_add(self.context.settings.cancel_grace);
        if self.role != Role::Undoable || state.steps.is_idle() {
            return Some(end);
        }

        // The write that follows a step's last heartbeat is retried for one lease.
        Some(end.saturating_add(self.context.info.lease * 2))
    }

    /// Returns a future for a step to poll beside its work, which extends the grace period. It never
    /// completes.
    ///
    /// A step that is no longer polled can't finish, and must not hold its job forever. That happens
    /// in a buffered stream whose consumer waits in [`check_cancellation`](Self::check_cancellation).
    pub(super) fn heartbeat(self: &Arc<Self>) -> Option<BoxFuture<'static, ()>> {
        let running = (self.role == Role::Undoable).then(|| Arc::clone(self))?;
        Some(Box::pin(async move {
            let info = &running.context.info;
            loop {
                info.rt.sleep(info.lease / 2).await;
                running.state().step_polled_at = Some(running.now());
            }
        }))
    }

    pub(super) fn log_cancellation(&self, attempt: u32) {
        let queue = self.context.info.name();
        log::cancelled(queue, &self.start.id, attempt);

        let steps = self.state().steps.names();
        if self.role == Role::Plain && !steps.is_empty() {
            log::steps_discarded(queue, &self.start.id, &steps);
        }
    }

    /// Fails if a cancellation prevents the next step.
    ///
    /// The error is held back until concurrent branches of the handler have come to their next step, so that they fail too.
    pub(super) async fn check_cancellation(&self) -> Result<(), JobError> {
        if !self.refuses_steps() {
            return Ok(());
        }
        // The handler may drop this future, as a timeout does, and return `Ok` without the step.
        self.state().has_seen_cancellation |= self.role == Role::Undoable;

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
