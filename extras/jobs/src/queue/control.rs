//! Looking up, awaiting, cancelling and pausing jobs.
//!
//! The operations are implemented on [`Shared`](super::Shared), so that they work for queues of any payload type.

use mtaio::time::until_deadline;
use serde::de::DeserializeOwned;

use super::waiters;
#[cfg(doc)]
use crate::store::JobState;
use crate::store::{Command, DelayReason, StoreError};
use crate::sync::BoxFuture;
use crate::{JobError, JobQueue, JobStatus, WaitError};

impl<T> JobQueue<T> {
    /// Returns the status of a job. Its state is [`Unknown`](JobState::Unknown) if there is no such job.
    ///
    /// A job that has ended stays known for the [deduplication window](crate::JobQueueBuilder::remember), or for at most
    /// 10 minutes if its id was generated.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn status(&self, id: &str) -> Result<JobStatus, StoreError> {
        self.shared.status(id).await
    }

    /// Returns the [status](Self::status) of each of these jobs, in the same order.
    ///
    /// It calls the store once per 1,000 ids. The statuses include payloads, steps and results, so
    /// ask for fewer at a time if those are large.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    #[must_use = "nothing is read until it is awaited"]
    pub fn statuses(
        &self,
        ids: impl IntoIterator<Item: ToString>,
    ) -> BoxFuture<'_, Result<Vec<JobStatus>, StoreError>> {
        Box::pin(self.shared.statuses(ids.into_iter().map(|id| id.to_string()).collect()))
    }

    /// Returns the [result](crate::JobExt::set_result) of a job. It is `None` if the job has not finished yet, or has
    /// succeeded without a result.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the job is dead, cancelled or [unknown](Self::status), so that a caller who polls doesn't wait forever.
    /// It also fails if the result is not a `V` or was evicted, or if the store fails.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn result<V: DeserializeOwned>(&self, id: &str) -> Result<Option<V>, JobError> {
        let status = self.shared.status(id).await?;
        if status.state.is_final() { status.into_result()?.result() } else { Ok(None) }
    }

    /// Waits until a job has succeeded, is dead, was cancelled or is unknown, and returns its status. Check its
    /// [`state`](JobStatus::state) to see which, or call [`into_result`](JobStatus::into_result).
    ///
    /// It returns immediately when this queue or a clone of it ends the job. Otherwise it polls the store, at first quickly
    /// and then twice a second. All waiters share those polls, which slow down if they burden the store. If the job has a
    /// [successor](crate::Push::replace), it waits for that as well.
    ///
    /// On PostgreSQL, the state that it returns is as durable as a confirmed write. So if there is
    /// a synchronous standby, the standby has to be reachable. While it is unreachable, these reads
    /// can delay the store's other calls. If you wrap the store, forward
    /// [`JobStore::find_durable`](crate::store::JobStore::find_durable).
    ///
    /// A handler that calls this keeps its worker, so run the jobs that it waits for on [another
    /// pool](crate::Workers::only).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::JobQueue;
    ///
    /// async fn export(exports: &JobQueue<u64>, account: u64) -> anyhow::Result<Option<String>> {
    ///     let receipt = exports.push(&account).await?;
    ///     let status = exports.wait(&receipt.id).await?.into_result()?;
    ///     Ok(status.result()?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`WaitError`] if the caller's [deadline](mtaio::time::Deadline) passes, the store rejects the call, or it stays
    /// unreachable for 30 s.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    #[doc(alias = "waitUntilFinished")]
    pub async fn wait(&self, id: &str) -> Result<JobStatus, WaitError> {
        Ok(until_deadline(&self.shared.info.rt, waiters::wait(&self.shared, id)).await??)
    }

    /// Cancels a job. Returns `false` if it has already ended or been cancelled, or is unknown. A
    /// [successor](crate::Push::replace) is dropped, even if the job was already cancelled.
    ///
    /// A job that is not running ends immediately. A running one is [notified](crate::JobExt::cancelled) within about a
    /// second, whichever process runs it, and dropped after a [grace period](crate::JobQueueBuilder::cancel_grace). If it
    /// succeeds before that, it has succeeded. Its next new [step](crate::JobExt::step) fails instead of running.
    ///
    /// With [`on_cancel`](crate::JobQueueBuilder::on_cancel), a job that has steps is undone first.
    ///
    /// **`cancel` ends one job, not a chain.** A handler that pushes its own id with `replace`
    /// creates a new job, which survives a cancellation that came first. To poll, snooze instead.
    ///
    /// The status has `is_cancelling` while the handler is stopping. A cancelled id is still
    /// deduplicated, so push with `replace` to run it again.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been cancelled.
    pub async fn cancel(&self, id: &str) -> Result<bool, StoreError> {
        Ok(self.shared.cancel(vec![id.to_owned()]).await? > 0)
    }

    /// Like [`retry`](Self::retry), but the dead job starts over: its steps, cursor and progress are deleted.
    ///
    /// Its steps keep their [idempotency keys](crate::Step::idempotency_key).
    ///
    /// It returns `false`, and changes nothing, for a job that died while it was being
    /// [undone](crate::JobQueueBuilder::on_cancel). Retry or remove such a job.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been requeued.
    #[doc(alias = "start over")]
    pub async fn restart(&self, id: &str) -> Result<bool, StoreError> {
        self.shared.restart(id).await
    }

    /// Makes a delayed job due now. Returns `false` if there is no delayed job with this id.
    ///
    /// This ends a backoff, a snooze, a [sleep](crate::JobExt::sleep) or the delay of a push. Of
    /// concurrent sleeps, it ends the earliest. The job keeps its attempts, its steps and its place
    /// in its key's queue, and pauses and limits still apply. For many jobs, use
    /// [`select`](Self::select).
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been made due.
    #[doc(alias("promote", "wake"))]
    pub async fn run_now(&self, id: &str) -> Result<bool, StoreError> {
        self.shared.run_now(id).await
    }

    /// Makes a [snoozed](crate::JobExt::snooze) job due now. Returns `false` if there is no snoozed
    /// job with this id.
    ///
    /// Unlike [`run_now`](Self::run_now), it never ends a sleep, a backoff or the delay of a push. It
    /// doesn't affect a running job that is about to snooze: [Job features: Waiting for a webhook]
    /// shows how to wake a job without that race.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been made due.
    ///
    /// [Job features: Waiting for a webhook]: ../mtaio/guide/jobs_features/index.html#recipes
    #[doc(alias("signal", "wake"))]
    pub async fn end_snooze(&self, id: &str) -> Result<bool, StoreError> {
        self.shared.end_delay(id, Some(DelayReason::Snoozed)).await
    }

    /// Stops all instances from starting jobs until the queue is [resumed](Self::resume), even across restarts. Running jobs
    /// finish, and pushes are still accepted. Returns `false` if the queue was already paused.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the queue may or may not have been paused.
    pub async fn pause(&self) -> Result<bool, StoreError> {
        Ok(self.shared.control(Command::Pause).await? > 0)
    }

    /// Ends a [pause](Self::pause). Returns `false` if the queue was not paused.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the queue may or may not have been resumed.
    pub async fn resume(&self) -> Result<bool, StoreError> {
        Ok(self.shared.control(Command::Resume).await? > 0)
    }
}
