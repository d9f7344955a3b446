//! What the result of an attempt means for its job.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use mtaio::__private::{Deferral, truncate};
use mtaio_runtime::{Ambient, Panic};

use super::dying::Dying;
use super::watch::Stop;
use super::{Attempt, Running};
use crate::format::history;
use crate::store::End;
use crate::{AttemptOutcome, PastAttempt, log};

/// How an attempt ended.
pub(crate) struct Outcome {
    pub(crate) fence: u64,
    /// `None` if the lease was lost, which the store notices by itself.
    pub(crate) end: Option<End>,
    pub(crate) tally: Option<Tally>,
}

impl Outcome {
    /// The job goes back to the queue, and the attempt doesn't count.
    pub(crate) const fn released(fence: u64) -> Self {
        Self { fence, end: Some(End::GivenBack), tally: Some(Tally::Released) }
    }

    /// Keeps a release from running the handler of a dying job again.
    pub(crate) fn keep_dying(&mut self, running: &Running) {
        if self.tally == Some(Tally::Released) {
            self.end = running.state().end_if_released.take().map(|end| *end).or(self.end.take());
        }
    }
}

/// The counter for the outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    Succeeded,
    Failed,
    Dead,
    Snoozed,
    Cancelled,
    Released,
    Lost,
}

/// The final outcome of an attempt.
pub(crate) enum Conclusion {
    Ready(Outcome),
    /// The job is about to die, or to cancel itself. The future never fails or hangs.
    Pending(BoxFuture<'static, Outcome>),
}

/// How many bytes of an error message are stored.
pub(super) const MAX_ERROR_LENGTH: usize = 1_000;

impl Attempt {
    pub(crate) fn succeeded(&self) -> Outcome {
        if !self.running.can_succeed() {
            return self.cancelled();
        }
        log::succeeded(&self.shared.info.name, self.id(), self.number);
        if let Some(outages) = &self.shared.outages {
            outages.record_success(&self.group);
        }
        self.ended(Some(self.running.success()), Some(Tally::Succeeded))
    }

    /// The handler returned an error that is not permanent. `min_delay` is the delay that the error requests.
    pub(crate) fn returned_error(
        &self,
        error: String,
        min_delay: Option<Duration>,
        deferral: Option<Deferral>,
    ) -> Outcome {
        let is_rejection = matches!(deferral, Some(Deferral::Rejection));
        let delay = match (deferral, &self.shared.outages) {
            (Some(Deferral::Snooze(delay)), _) => delay,
            (Some(Deferral::Cancellation), _) if self.can_end_as_cancelled() => {
                return self.cancelled();
            }
            (_, Some(outages)) => {
                return self.failed_or_excused(outages, error, min_delay, is_rejection);
            }
            _ if is_rejection && self.shared.settings.snooze_when_rejected => {
                self.backoff(min_delay)
            }
            _ => return self.failed(error, min_delay),
        };
        if self.running.has_reached_max_age() {
            // An undo keeps its retries, but must not snooze forever either.
            if self.running.role.is_undo() {
                return self.failed(error, Some(delay));
            }
            return self.too_old(&error);
        }

        let outcome = self.snoozed(End::snoozed, delay, &error);
        if is_rejection {
            self.count_rejection(error);
        }
        outcome
    }

    fn count_rejection(&self, error: String) {
        // A rate already keeps the backlog from circling through the workers.
        if self.shared.settings.rate_per_group.is_none() {
            let error = truncate(error, MAX_ERROR_LENGTH);
            let warnings = &self.running.context.warnings;
            warnings.count_rejection(&self.shared.info.name, self.running.now(), &error);
        }
    }

    /// The handler returned an error that is permanent.
    pub(crate) fn gave_up(&self, error: String, deferral: Option<Deferral>) -> Outcome {
        match deferral {
            Some(Deferral::Cancellation) if self.can_end_as_cancelled() => self.cancelled(),
            _ => self.dead(error),
        }
    }

    /// Whether the handler can end its job with `JobError::Cancelled`. An undo has to return `Ok`.
    fn can_end_as_cancelled(&self) -> bool {
        !self.running.role.is_undo()
    }

    /// The handler was dropped.
    pub(crate) fn stopped(&self, stop: Stop) -> Outcome {
        match stop {
            Stop::Lost => {
                log::lost(&self.shared.info.name, self.id(), self.number);
                self.ended(None, Some(Tally::Lost))
            }
            Stop::Cancelled => self.cancelled(),
            Stop::Asleep(wake_at) => {
                self.snoozed(End::sleeping, wake_at - self.running.now(), "it sleeps")
            }
            Stop::TimedOut => {
                let timeout = self.timeout.unwrap_or_default();
                self.failed(format!("the attempt timed out after {timeout:?}"), None)
            }
        }
    }

    pub(crate) fn failed(&self, error: String, min_delay: Option<Duration>) -> Outcome {
        if self.running.cancellation_has_arrived() {
            return self.cancelled();
        }
        if self.is_last() {
            return self.dead(error);
        }
        if self.running.is_too_old() {
            return self.too_old(&error);
        }
        let (error, retry_after) = (truncate(error, MAX_ERROR_LENGTH), self.backoff(min_delay));
        log::failed(&self.shared.info.name, self.id(), self.number, retry_after, &error);
        if self.running.state().has_unstored_value {
            let warnings = &self.running.context.warnings;
            warnings.warn_of_unstored_value(&self.shared.info.name, self.id(), &error);
        }
        self.ended(Some(End::failed(error, retry_after)), Some(Tally::Failed))
    }

    pub(super) fn backoff(&self, min_delay: Option<Duration>) -> Duration {
        let attempt = self.running.state().attempt;
        self.shared.delay_after(attempt, min_delay)
    }

    pub(super) fn snoozed(
        &self,
        end: fn(Duration) -> End,
        delay: Duration,
        reason: &str,
    ) -> Outcome {
        if self.running.cancellation_has_arrived() {
            return self.cancelled();
        }
        log::snoozed(&self.shared.info.name, self.id(), self.number, delay, reason);
        self.ended(Some(end(delay)), Some(Tally::Snoozed))
    }

    /// After a release, the store ends a marked job or queues its undo. Success ends an undo.
    fn cancelled(&self) -> Outcome {
        self.running.log_cancellation(self.number);
        let end = if self.running.role.is_undo() { End::Finished } else { End::GivenBack };
        self.ended(Some(end), Some(Tally::Cancelled))
    }

    pub(crate) fn panicked(&self, panic: Box<dyn Any + Send>) -> Outcome {
        let error = self.running.panic.get_or_init(|| format!("panicked: {}", Panic::new(panic)));
        self.failed(error.clone(), None)
    }

    fn too_old(&self, error: &str) -> Outcome {
        let max_age = self.shared.settings.max_age.unwrap_or_default();
        self.dead(format!("the job has reached its `max_age` of {max_age:?}: {error}"))
    }

    pub(super) fn dead(&self, error: String) -> Outcome {
        if self.running.cancellation_has_arrived() {
            return self.cancelled();
        }
        let error = truncate(error, MAX_ERROR_LENGTH);
        let is_over_limit = self.number > self.shared.settings.max_attempts;
        let end = End::GivenUp { error, history: Vec::new(), is_over_limit };
        self.ended(Some(end), Some(Tally::Dead))
    }

    pub(crate) fn released(&self) -> Outcome {
        Outcome::released(self.running.start.fence)
    }

    pub(super) fn ended(&self, end: Option<End>, tally: Option<Tally>) -> Outcome {
        Outcome { fence: self.running.start.fence, end, tally }
    }

    /// Completes an outcome before it is reported: adds the job's history, and calls the hook if the job dies.
    pub(crate) fn conclude(&self, mut outcome: Outcome) -> Conclusion {
        let cancels_itself = outcome.tally == Some(Tally::Cancelled)
            && self.can_end_as_cancelled()
            && !self.running.cancellation_has_arrived();
        if cancels_itself {
            // A cancellation has no fencing token, and the job may belong to another attempt by now.
            if self.running.has_lost_its_lease() {
                return Conclusion::Ready(self.stopped(Stop::Lost));
            }
            return Conclusion::Pending(self.cancel_own_job(outcome));
        }

        outcome.end = outcome.end.map(|end| self.with_history(end));
        let Some(End::GivenUp { error, history, .. }) = &outcome.end else {
            return Conclusion::Ready(outcome);
        };
        if self.on_dead.is_none() && !self.running.state().may_have_finished {
            log::dead(&self.shared.info.name, self.id(), self.number, error);
            return Conclusion::Ready(outcome);
        }

        self.running.state().end_if_released = Some(Box::new(self.still_dying(error, history)));
        let dying = Dying {
            queue: Arc::clone(&self.shared),
            running: Arc::clone(&self.running),
            hook: self.on_dead.clone(),
            attempt: self.number,
            error: error.clone(),
        };
        Conclusion::Pending(Box::pin(
            Ambient::current().without_deadline().attach(dying.conclude(outcome)),
        ))
    }

    /// The outcome if a shutdown interrupts the hook. It has the next worker call only the hook.
    fn still_dying(&self, error: &str, history: &[u8]) -> End {
        let history = history::mark_as_dying(history, self.running.role.is_undo());
        End::postponed(error, Duration::ZERO).with_history(history)
    }

    fn with_history(&self, end: End) -> End {
        let (outcome, error) = match &end {
            End::Failed { error, .. }
            | End::GivenUp { error, .. }
            | End::Postponed { reason: error, .. } => {
                (AttemptOutcome::Failed, Some(truncate(error.clone(), history::MAX_ERROR_LENGTH)))
            }
            End::Snoozed { is_sleep: true, .. } => (AttemptOutcome::Slept, None),
            End::Snoozed { .. } => (AttemptOutcome::Snoozed, None),
            End::Finished | End::Succeeded { .. } | End::GivenBack => return end,
        };
        let duration = Some(self.running.now() - self.running.taken_at);
        let this = PastAttempt { started_at: self.running.started_at(), duration, outcome, error };
        let attempts = [
            self.was_interrupted.then_some(PastAttempt::INTERRUPTED),
            self.has_begun.then_some(this),
        ];
        end.with_history(history::append(&self.history, attempts.into_iter().flatten()))
    }
}
