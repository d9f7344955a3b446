//! Undoing a cancelled job with the queue's `on_cancel` handler.

use std::sync::Arc;

use mtaio::__private::truncate;
use mtaio::callback::Callback;
use mtaio::{ConfigError, with_causes};

use super::outcome::MAX_ERROR_LENGTH;
use super::{Attempt, Job, Outcome, Role, Running, Tally};
use crate::format::step_value;
use crate::queue::cancel_handler::CancelHandler;
use crate::store::End;
use crate::sync::BoxFuture;
use crate::{HandlerResult, JobQueueBuilder, log};

impl<T, C> JobQueueBuilder<T, C> {
    /// Runs `undo` instead of the main handler for a [cancelled](crate::JobQueue::cancel) job that
    /// has [steps](crate::JobExt::step), even a dead one. By default, such a job ends and its steps
    /// are deleted.
    ///
    /// `undo` has the queue's timeout and a fresh set of attempts, and survives crashes. The job
    /// keeps its key, and ends as cancelled when `undo` returns `Ok`. If `undo` keeps failing, the
    /// job is dead, and [`retry`](crate::JobQueue::retry) resumes `undo`. Past
    /// [`max_age`](Self::max_age), a snooze uses an attempt.
    ///
    /// It reads the main handler's steps with [`stored`](crate::UndoExt::stored), and shares its
    /// [cursor](crate::JobExt::cursor). Its own steps need other names, or they fail. They count
    /// toward [`max_steps`](Self::max_steps) and [`max_step_bytes`](Self::max_step_bytes) together
    /// with the main handler's, so leave room for them.
    ///
    /// # The main handler
    ///
    /// The worker learns of the cancellation within about a second, or sooner if it writes to the
    /// store. From then on:
    ///
    /// - A step that has begun finishes and is stored, regardless of
    ///   [`cancel_grace`](Self::cancel_grace). The [timeout](Self::timeout) or
    ///   [`remove`](crate::JobQueue::remove) ends one that hangs.
    /// - Every new step, sleep and checkpoint fails with
    ///   [`JobError::Cancelled`](crate::JobError::Cancelled).
    /// - After such a failure, or once [`is_cancelled`](crate::JobExt::is_cancelled) has returned
    ///   `true`, the job is undone even if the handler returns `Ok`.
    ///
    /// A handler that gives up can return `JobError::Cancelled` itself. That has the effect of
    /// `cancel`, so it also drops a [successor](crate::Push::replace).
    ///
    /// Any instance may cancel the job. A worker without the handler logs a warning, and leaves the
    /// job to a release that has it. After an hour of that, the job uses up its attempts, and you
    /// can [retry](crate::JobQueue::retry) it later. See [Deploying changes: Steps].
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{Job, JobExt, JobQueue, UndoExt};
    ///
    /// # async fn refund(_: &str, _: String) -> anyhow::Result<()> { Ok(()) }
    /// async fn undo(order: Job<u64>) -> anyhow::Result<()> {
    ///     if let Some(reference) = order.stored::<String>("reference")? {
    ///         order.step("refund", |step| refund(&reference, step.idempotency_key())).await?;
    ///     }
    ///     Ok(())
    /// }
    ///
    /// let orders = JobQueue::builder("orders").on_cancel(undo);
    /// ```
    ///
    /// [Deploying changes: Steps]: ../mtaio/guide/deploying/index.html#steps
    #[doc(alias("saga", "rollback", "compensation"))]
    pub fn on_cancel<F>(mut self, undo: F) -> Self
    where
        T: Send + 'static,
        F: Callback<Job<T>, Output: HandlerResult> + Send + Sync + 'static,
        F::Future: Send + 'static,
    {
        self.settings.has_on_cancel = true;
        self.on_cancel = Some(CancelHandler::new(undo));
        self
    }
}

impl Running {
    /// Keeps an undo step from being skipped because the main handler has stored its name.
    pub(super) fn check_owner(&self, name: &str, stored: &[u8]) -> Result<(), ConfigError> {
        if self.role != Role::Undoing || step_value::has_undo_tag(stored) {
            return Ok(());
        }

        let expected = "a name that the main handler has not stored. If the main handler has \
                        already undone this step, finish the undo yourself and remove the job";
        Err(ConfigError::new("step name", format!("{name:?} in `on_cancel`"), expected))
    }
}

impl Attempt {
    /// Another release may have the handler. A run on a kind's own queue has no context for it.
    pub(super) fn lacks_undo(&mut self) -> Outcome {
        if self.shared.settings.has_on_cancel {
            let error =
                "can't undo the job: only `Jobs::workers` runs its kind's `on_cancel` handler";
            return self.failed(error.to_owned(), None);
        }

        self.hand_over("can't undo the job: this release has no `on_cancel` handler".to_owned())
    }

    /// Cancels the job at its handler's request. If that fails, so does the attempt.
    pub(super) fn cancel_own_job(&self, cancelled: Outcome) -> BoxFuture<'static, Outcome> {
        let queue = Arc::clone(&self.shared);
        let id = self.id().to_owned();
        let attempt = self.number;
        let retry_after = self.backoff(None);

        Box::pin(async move {
            let Err(error) = queue.cancel(vec![id.clone()]).await else { return cancelled };
            queue.increment(|stats| &mut stats.store_errors);

            let error = format!("can't cancel the job: {}", with_causes(&error));
            let error = truncate(error, MAX_ERROR_LENGTH);
            log::failed(queue.info.name(), &id, attempt, retry_after, &error);
            let end = Some(End::failed(error, retry_after));
            Outcome { end, tally: Some(Tally::Failed), ..cancelled }
        })
    }
}
