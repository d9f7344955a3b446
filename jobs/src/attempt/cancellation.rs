//! How a handler learns that its job was cancelled.
//!
//! In a queue with `on_cancel`, every new step, sleep or checkpoint of the main handler fails, and
//! the `on_cancel` handler sees no cancellation.
//!
//! In other queues, the handler is notified once per attempt: either it asks, or a step fails. From
//! then on steps run as usual, since they may be undoing earlier ones.

use std::sync::Arc;

use mtaio_runtime::{Instant, RuntimeExt};

use super::running::{Running, State};
use crate::sync::BoxFuture;
use crate::{JobError, log};

impl Running {
    /// Whether the job was cancelled during this attempt, which then has a grace period to end.
    pub(super) fn is_cancelled(&self) -> bool {
        self.state().cancelled_at.is_some()
    }

    /// Returns whether the handler should stop, and records that it has seen a cancellation.
    pub(crate) fn observe_cancellation(&self) -> bool {
        let is_cancelled = self.handler_should_stop();
        self.state().has_seen_cancellation |= is_cancelled;
        is_cancelled || self.is_over()
    }

    fn handler_should_stop(&self) -> bool {
        (self.is_compensating && !self.is_undoing()) || self.is_cancelled()
    }

    pub(super) fn refuses_steps(&self) -> bool {
        self.handler_should_stop() && (self.can_be_undone() || !self.state().has_seen_cancellation)
    }

    /// Whether a cancellation may have made the main handler leave out work, whatever it returns.
    pub(super) fn must_be_undone(&self) -> bool {
        self.can_be_undone() && self.state().has_seen_cancellation
    }

    /// Whether a handler that returns `Ok` may have undone its work, so that the job must not count as succeeded.
    pub(super) fn may_have_compensated(&self) -> bool {
        let state = self.state();
        self.context.settings.compensate_on_cancel
            && state.has_seen_cancellation
            && !state.steps.is_empty()
    }

    /// Returns when the handler of a cancelled job is dropped.
    pub(super) fn end_of_grace(&self, state: &State) -> Option<Instant> {
        let cancelled_at = state.cancelled_at?;
        let start = state.step_polled_at.map_or(cancelled_at, |at| at.max(cancelled_at));
        let end = start.saturating_add(self.context.settings.cancel_grace);
        if !self.can_be_undone() || state.steps.is_idle() {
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
        let running = self.can_be_undone().then(|| Arc::clone(self))?;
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
        if !self.context.settings.compensates() && !self.is_compensating && !steps.is_empty() {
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
        self.state().has_seen_cancellation |= self.can_be_undone();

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
