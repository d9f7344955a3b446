//! Pushing and finishing inside the user's transaction.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use mtaio::__private::provide_verdict;
use mtaio::{ConfigError, Retryable, with_causes};
use mtaio_jobs::store::{End, Ended, NewJob, QueueInfo, StoreError};
use mtaio_jobs::{__private, Job, JobExt, JobQueue, Push, PushAllError, PushError};
use serde::Deserialize;
use serde_json::Value;

use super::client::CLIENT_VERSION;
use super::reply::{self, Full};
use super::upkeep::Upkeep;
use super::{PostgresJobs, request};
use crate::driver::{Connection, Param};
use crate::error::PostgresError;

/// The SQLSTATE code that `finish_in` in `sql/routines/jobs/transactions.sql` raises.
const JOB_LOST: &str = "MT003";

/// Finishes a job, and has the server end the transaction once it has been idle for `$6`
/// milliseconds. A shorter limit that is already set stays in force.
const FINISH: &str = "select mtaio.finish_in($1, $2, $3, $4, $5) where case \
    when current_setting('idle_in_transaction_session_timeout')::interval \
    between interval '1 ms' and $6 * interval '1 ms' then true \
    else set_config('idle_in_transaction_session_timeout', $6::text, true) is not null end";

/// How long a handler without a deadline may leave its transaction idle after `finish_in`.
const MAX_IDLE: Duration = Duration::from_mins(10);

impl PostgresJobs {
    /// Pushes a job inside your transaction, and returns its id. The job exists if and only if the transaction commits.
    ///
    /// It never waits for another transaction, at any isolation level. The queue must have been built with this store, or
    /// one on the same schema. Compared with awaiting the [`Push`]:
    ///
    /// - Jobs with the same key run in the order of their commits.
    /// - A duplicate id is dropped after the commit, so the result doesn't say whether the job is new.
    /// - The limits on the number of jobs are approximate, and they also reject duplicates and replacements.
    ///
    /// `SET CONSTRAINTS ALL IMMEDIATE` assigns a job its position early, as if the transaction had
    /// committed at that point.
    ///
    /// If the queue's store is a wrapper, this can't check that it wraps this store. Nor does it
    /// check that your transaction is on the store's database.
    ///
    /// **The limits don't bound the size of a transaction.** Its jobs count toward `max_jobs` only
    /// until the next call to the queue, such as a worker's poll, and then again after the commit.
    /// They count toward a group's limit only once they are admitted. No limit applies before the
    /// queue's first call outside a transaction.
    ///
    /// **With more than 64 queues, [`max_jobs`](mtaio_jobs::JobQueueBuilder::max_jobs) is looser
    /// for these pushes.** Queues then share the counters of pushes that wait to be admitted, so
    /// two of them can grow without a limit while no instance runs. Each schedule counts as up to
    /// two queues.
    ///
    /// # Errors
    ///
    /// If the job is invalid, the queue belongs to another store or schema, or it [is full](PushError::is_full), the
    /// transaction stays usable. After an error from PostgreSQL, it has to be rolled back.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not be part of the transaction.
    #[doc(alias = "outbox")]
    pub async fn push_in<T: 'static>(
        &self,
        transaction: &mut impl Connection,
        push: Push<'_, T>,
    ) -> Result<String, PushError> {
        let queue = __private::queue_of(&push)?;
        let info = __private::settings_in(queue, self)?;
        let (_, job) = push.into_new_job()?;
        match self.append(transaction, info, std::slice::from_ref(&job)).await {
            Ok(()) => Ok(job.id),
            Err(stop) => Err(__private::push_failed(queue, job.id, stop.error)),
        }
    }

    /// Pushes many jobs of one queue inside your transaction, in order, and returns how many there were.
    ///
    /// It is much faster than calling [`push_in`](Self::push_in) for each, and follows the same rules: the count includes
    /// duplicates, which are dropped after the commit. Like [`JobQueue::push_all`], it encodes and sends one chunk of up to
    /// 1,000 jobs or about 1 MiB at a time.
    ///
    /// After the commit, a huge transaction is admitted in batches. Jobs that are due but not moved
    /// yet count as delayed, and `waiting` catches up by about 65,000 jobs per call. If one id was
    /// pushed thousands of times, its status may lag, and a call that changes it waits up to 3 s
    /// for those pushes before it fails with a retryable error.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::JobQueue;
    /// use mtaio_postgres::PostgresJobs;
    /// use mtaio_postgres::driver::Connection;
    ///
    /// async fn invite(
    ///     store: &PostgresJobs,
    ///     tx: &mut impl Connection,
    ///     mails: &JobQueue<String>,
    ///     to: &[String],
    /// ) -> anyhow::Result<()> {
    ///     store.push_all_in(tx, to.iter().map(|to| mails.push(to).key(to))).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`PushAllError`] at the first push that fails. If that job is invalid or the queue is full, the transaction stays
    /// usable, and has the first `confirmed.total()` jobs: commit it to keep them. After an error from PostgreSQL, it has
    /// to be rolled back, so no job is in doubt.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the first jobs may be part of the transaction.
    #[must_use = "nothing is pushed until it is awaited"]
    #[doc(alias = "bulk")]
    pub fn push_all_in<'a, T, I>(
        &'a self,
        transaction: &'a mut impl Connection,
        pushes: I,
    ) -> Pin<Box<dyn Future<Output = Result<usize, PushAllError>> + Send + 'a>>
    where
        T: Sync + 'static,
        I: IntoIterator<Item = Push<'a, T>>,
        I::IntoIter: Send + 'a,
    {
        let mut pushes = pushes.into_iter().peekable();
        let failed = __private::push_all_failed;
        let queue = match pushes.peek().map(__private::queue_of) {
            Some(Ok(queue)) => queue,
            Some(Err(error)) => return Box::pin(async move { Err(failed(0, error.into())) }),
            None => return Box::pin(async { Ok(0) }),
        };
        let chunks = __private::chunks(queue, pushes);
        Box::pin(async move {
            let info = __private::settings_in(queue, self).map_err(|e| failed(0, e.into()))?;
            let mut appended = 0;
            for chunk in chunks {
                let chunk = chunk.map_err(|error| failed(appended, error))?;
                if let Err(stop) = self.append(transaction, info, &chunk).await {
                    let id = chunk.get(stop.appended).map(|job| job.id.clone()).unwrap_or_default();
                    let error = __private::push_failed(queue, id, stop.error);
                    return Err(failed(appended + stop.appended, error));
                }
                appended += chunk.len();
            }
            Ok(appended)
        })
    }

    /// Appends jobs in order, up to the first one that is too large or that a limit rejects.
    async fn append(
        &self,
        transaction: &mut impl Connection,
        queue: &QueueInfo,
        jobs: &[NewJob],
    ) -> Result<(), Stop> {
        let too_large = jobs.iter().enumerate().find_map(|(appended, job)| {
            request::check_size(job).err().map(|error| Stop { appended, error })
        });
        let jobs = too_large.as_ref().map_or(jobs, |stop| &jobs[..stop.appended]);
        if !jobs.is_empty() {
            let rejected = self.send(transaction, queue, jobs).await;
            let rejected = rejected.map_err(|error| Stop { appended: 0, error })?;
            if let Some(Rejected { full, appended }) = rejected {
                return Err(Stop { appended, error: full.into() });
            }
        }
        too_large.map_or(Ok(()), Err)
    }

    async fn send(
        &self,
        transaction: &mut impl Connection,
        queue: &QueueInfo,
        jobs: &[NewJob],
    ) -> Result<Option<Rejected>, StoreError> {
        let mut request = request::queue(queue);
        match jobs {
            [job] => request["job"] = request::new_job(job),
            _ => request["jobs"] = Value::from_iter(jobs.iter().map(request::new_job)),
        }
        let request = request.to_string();
        let schema = &self.client.database.schema;
        let sql = schema.qualify("select mtaio.push_in($1, $2)");
        let params = [CLIENT_VERSION, Param::Bytes(Some(request.as_bytes()))];
        let reply = transaction.query(&sql, &params).await;
        let reply = reply.map_err(|error| PostgresError::new(error, schema))?;
        self.client.watch.record_activity();
        Upkeep::expect_commit(&self.client, queue);
        reply::decode(reply.as_deref())
    }

    /// Marks a running job as succeeded inside your transaction, so that the transaction's writes happen exactly once.
    ///
    /// If the transaction commits, the job has succeeded, even if the handler then fails or the process crashes. The job's
    /// result is the one that it has now, unless the handler goes on to succeed with another. If the transaction rolls back,
    /// the handler's outcome counts as usual. While it is open, no other attempt starts, and the job keeps its key.
    ///
    /// - After a commit, `on_dead` isn't called, and reports and metrics count a success.
    /// - It fails once the job's last attempt has failed.
    /// - In an `on_cancel` handler, the job ends as cancelled instead, without a result.
    /// - After a crash that follows the commit, the job shows as running until its lease expires,
    ///   but doesn't run again. If you remove it in that time, it shows as cancelled until then.
    /// - If the handler fails while the transaction is still open, the transaction still decides
    ///   the job's state, but reports and metrics count a failed attempt. After a last attempt, the
    ///   worker waits up to 30 s for the transaction, and then calls `on_dead` anyway.
    /// - The server ends the transaction if it stays idle, as when the host vanishes before the
    ///   commit. It waits for the rest of the job's `timeout`, or ten minutes without one, plus a
    ///   `lease`. A shorter `idle_in_transaction_session_timeout` stays in force.
    ///
    /// # Errors
    ///
    /// [`FinishError::Lost`] if this attempt no longer holds the job, or the job has to be
    /// [undone](mtaio_jobs::JobQueueBuilder::on_cancel). [`FinishError::Invalid`] if the queue belongs to
    /// another store or schema. After any error, the transaction can't commit.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the mark may or may not be part of the transaction.
    pub async fn finish_in<T: 'static>(
        &self,
        transaction: &mut impl Connection,
        queue: &JobQueue<T>,
        job: &Job<T>,
    ) -> Result<(), FinishError> {
        let Ended { start, end, .. } = job.outcome_on_success();
        // With another store's queue, the statement gets no fencing token, so that it fails and aborts the transaction.
        let (lease, wrong_store) = match __private::settings_in(queue, self) {
            Ok(info) => (info.lease(), None),
            Err(error) => (Duration::ZERO, Some(error)),
        };
        let fence = i64::try_from(start.fence).ok().filter(|_| wrong_store.is_none());
        // So does a cancelled job that has to be undone.
        let fence = fence.filter(|_| end != End::GivenBack);
        let result = if let End::Succeeded { result, .. } = end { Some(result) } else { None };

        // The handler is dropped at its deadline. After that, only a vanished host can keep the
        // transaction open.
        let max_idle = __private::time_left(job).unwrap_or(MAX_IDLE).saturating_add(lease);
        let max_idle = i32::try_from(max_idle.as_millis()).unwrap_or(i32::MAX);

        let schema = &self.client.database.schema;
        let sql = schema.qualify(FINISH);
        let params = [
            CLIENT_VERSION,
            Param::Bytes(Some(queue.name().as_bytes())),
            Param::Bytes(Some(start.id.as_bytes())),
            Param::Int(fence),
            Param::Bytes(result.as_deref()),
            Param::Int(Some(max_idle.into())),
        ];
        let result = transaction.query(&sql, &params).await;
        if let Some(error) = wrong_store {
            return Err(FinishError::Invalid(error));
        }
        match result {
            Ok(_) => Ok(()),
            Err(error) if error.sqlstate() == Some(JOB_LOST) => Err(FinishError::Lost),
            Err(error) => Err(FinishError::Postgres(PostgresError::new(error, schema))),
        }
    }
}

/// The error from [`PostgresJobs::finish_in`].
#[derive(Debug)]
#[non_exhaustive]
pub enum FinishError {
    /// The attempt's lease has expired, the job was removed, or it has been finished already.
    ///
    /// Return the error from the handler: the transaction can't commit.
    Lost,
    /// The statement failed. Under `REPEATABLE READ` and `SERIALIZABLE`, a lost job can also appear as a serialization
    /// failure.
    Postgres(PostgresError),
    /// The queue was built on another store or schema, or the job's kind is not registered.
    ///
    /// Call `finish_in` on the queue's own store.
    Invalid(ConfigError),
}

impl fmt::Display for FinishError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        f.write_str(match self {
            Self::Lost => "can't finish the job: this attempt no longer holds it",
            Self::Postgres(_) | Self::Invalid(_) => "can't finish the job in the transaction",
        })
    }
}

impl Error for FinishError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let source: Option<&(dyn Error + 'static)> = match self {
            Self::Lost => None,
            Self::Postgres(error) => Some(error),
            Self::Invalid(error) => Some(error),
        };
        provide_verdict(self, source)
    }
}

impl Retryable for FinishError {
    /// Always true, so that a handler that returns the error doesn't make the job a dead job: the next attempt may succeed.
    fn is_retryable(&self) -> bool {
        true
    }
}

/// Why a job wasn't appended, and how many were appended before it.
struct Stop {
    appended: usize,
    error: StoreError,
}

/// The reply of `mtaio.push_in` when a limit rejects a job.
#[derive(Deserialize)]
struct Rejected {
    #[serde(flatten)]
    full: Full,
    #[serde(default)]
    appended: usize,
}
