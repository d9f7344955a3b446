//! Looking up, awaiting, cancelling and pausing jobs.
//!
//! The operations are implemented on [`Shared`], so that they work for queues of any payload type.

use std::time::Duration;

use mtaio_core::Retryable;
use mtaio_core::time::until_deadline;
use mtaio_runtime::{Runtime, RuntimeExt};
use serde::de::DeserializeOwned;

use crate::queue::Shared;
use crate::store::{Command, Detail, Feature, JobRecord, JobState, StoreError};
use crate::validate::check_name;
use crate::{JobError, JobQueue, JobStatus, WaitError};

/// The interval at which `wait` polls the store starts at the minimum, and doubles up to the maximum.
const MIN_WAIT_INTERVAL: Duration = Duration::from_millis(5);
const MAX_WAIT_INTERVAL: Duration = Duration::from_millis(500);

/// How long a wait tolerates an unreachable store.
const MAX_OUTAGE: Duration = Duration::from_secs(30);

impl<T> JobQueue<T> {
    /// Returns the status of a job. Its state is [`Unknown`](JobState::Unknown) if there is no such job.
    ///
    /// A job that has ended stays known for the [deduplication window](crate::JobQueueBuilder::remember), or for at most
    /// 10 minutes if its id was generated.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or lacks [`Feature::Control`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn status(&self, id: &str) -> Result<JobStatus, StoreError> {
        self.shared.status(id).await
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
    /// This polls the store, at first quickly and then twice a second. If the job has a
    /// [successor](crate::Push::replace), it waits for that as well.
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
    /// [`WaitError`] if the caller's [deadline](mtaio_core::time::Deadline) passes, the store rejects the call, or it stays
    /// unreachable for 30 s.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn wait(&self, id: &str) -> Result<JobStatus, WaitError> {
        Ok(until_deadline(&self.shared.info.rt, self.shared.wait(id)).await??)
    }

    /// Cancels a job. Returns `false` if it has already ended or been cancelled, or is unknown.
    ///
    /// A job that is not running ends immediately. A running one is [notified](crate::JobExt::cancelled) within about a
    /// second, whichever process runs it, and dropped after a [grace period](crate::JobQueueBuilder::cancel_grace). If it
    /// succeeds before that, it has succeeded.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or lacks [`Feature::Control`].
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
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or lacks [`Feature::Control`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been requeued.
    #[doc(alias = "start over")]
    pub async fn restart(&self, id: &str) -> Result<bool, StoreError> {
        Ok(self.shared.control(Command::Restart(vec![id.to_owned()])).await? > 0)
    }

    /// Stops all instances from starting jobs until the queue is [resumed](Self::resume), even across restarts. Running jobs
    /// finish, and pushes are still accepted. Returns `false` if the queue was already paused.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or lacks [`Feature::Control`].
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
    /// [`StoreError`] if the store can't be reached, or lacks [`Feature::Control`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the queue may or may not have been resumed.
    pub async fn resume(&self) -> Result<bool, StoreError> {
        Ok(self.shared.control(Command::Resume).await? > 0)
    }
}

impl Shared {
    pub(crate) async fn status(&self, id: &str) -> Result<JobStatus, StoreError> {
        self.find(id, Detail::Full).await.map(JobStatus::new)
    }

    async fn find(&self, id: &str, detail: Detail) -> Result<JobRecord, StoreError> {
        self.features.require(Feature::Control)?;
        let found = match check_name("id", id) {
            Ok(()) => self.store.find(&self.info, vec![id.to_owned()], detail).await?.pop(),
            // No job can have this id.
            Err(_) => None,
        };
        Ok(found.flatten().unwrap_or_else(|| JobRecord::new(id, JobState::Unknown)))
    }

    async fn wait(&self, id: &str) -> Result<JobStatus, StoreError> {
        let rt = &self.info.rt;
        let mut interval = MIN_WAIT_INTERVAL;
        let mut reached_at = rt.now();
        loop {
            match self.final_status(id).await {
                Ok(Some(status)) => return Ok(status),
                Ok(None) => reached_at = rt.now(),
                Err(error) if error.is_retryable() && rt.now() - reached_at < MAX_OUTAGE => {}
                Err(error) => return Err(error),
            }
            rt.sleep(interval).await;
            interval = (interval * 2).min(MAX_WAIT_INTERVAL);
        }
    }

    /// Returns `None` while the job has not ended, without reading its payload and steps.
    async fn final_status(&self, id: &str) -> Result<Option<JobStatus>, StoreError> {
        if !self.find(id, Detail::Summary).await?.state.is_final() {
            return Ok(None);
        }
        // The job may have been retried or replaced in between.
        Ok(Some(self.status(id).await?).filter(|status| status.state.is_final()))
    }

    /// Cancels up to 1,000 jobs, and returns how many that affected.
    pub(crate) async fn cancel(&self, mut ids: Vec<String>) -> Result<usize, StoreError> {
        ids.retain(|id| check_name("id", id).is_ok());
        let cancelled = self.control(Command::Cancel(ids)).await?;
        self.add(cancelled as u64, |stats| &mut stats.cancelled);
        Ok(cancelled)
    }

    pub(crate) async fn control(&self, command: Command) -> Result<usize, StoreError> {
        self.features.require(Feature::Control)?;
        self.store.control(&self.info, command).await
    }
}
