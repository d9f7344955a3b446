//! Pushing and finishing inside the user's transaction.

use std::error::Error;
use std::fmt;

use mtaio_core::{Retryable, provide_verdict};
use mtaio_jobs::store::{End, Ended, NewJob, QueueInfo, StoreError};
use mtaio_jobs::{Job, JobExt, JobQueue, Push, PushError};

use super::client::CLIENT_VERSION;
use super::reply::{self, Full};
use super::upkeep::Upkeep;
use super::{PostgresJobs, request};
use crate::driver::{Connection, Param};
use crate::error::PostgresError;

/// The SQLSTATE code that `finish_in` in `sql/v1/jobs/transactions.sql` raises.
const JOB_LOST: &str = "MT003";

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
    /// # Errors
    ///
    /// If the job is invalid or the queue [is full](PushError::is_full), the transaction stays usable. After an error from
    /// PostgreSQL, it has to be rolled back.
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
        let (queue, job) = push.into_new_job()?;
        match self.append(transaction, queue, &job).await {
            Ok(()) => Ok(job.id),
            Err(source) => Err(PushError::Store { id: job.id, source }),
        }
    }

    async fn append(
        &self,
        transaction: &mut impl Connection,
        queue: &QueueInfo,
        job: &NewJob,
    ) -> Result<(), StoreError> {
        request::check_size(job)?;
        let mut request = request::queue(queue);
        request["job"] = request::new_job(job);
        let request = request.to_string();
        let schema = &self.client.database.schema;
        let sql = schema.qualify("select mtaio.push_in($1, $2)");
        let params = [CLIENT_VERSION, Param::Bytes(Some(request.as_bytes()))];
        let reply = transaction.query(&sql, &params).await;
        let reply = reply.map_err(|error| PostgresError::new(error, schema))?;
        self.client.watch.record_activity();
        Upkeep::expect_commit(&self.client, queue);
        reply::decode::<Option<Full>>(reply.as_deref())?.map_or(Ok(()), |full| Err(full.into()))
    }

    /// Marks a running job as succeeded inside your transaction, so that the transaction's writes happen exactly once.
    ///
    /// If the transaction commits, the job has succeeded, even if the handler then fails or the process crashes. The job's
    /// result is the one that it has now, unless the handler goes on to succeed with another. If the transaction rolls back,
    /// the handler's outcome counts as usual. While it is open, no other attempt starts, and the job keeps its key.
    ///
    /// # Errors
    ///
    /// [`FinishError::Lost`] if this attempt no longer holds the job. After any error, the transaction can't commit.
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
        let Ended { start, end } = job.outcome_on_success();
        let result = if let End::Succeeded { result, .. } = end { Some(result) } else { None };
        let schema = &self.client.database.schema;
        let sql = schema.qualify("select mtaio.finish_in($1, $2, $3, $4, $5)");
        let params = [
            CLIENT_VERSION,
            Param::Bytes(Some(queue.name().as_bytes())),
            Param::Bytes(Some(start.id.as_bytes())),
            Param::Int(i64::try_from(start.fence).ok()),
            Param::Bytes(result.as_deref()),
        ];
        match transaction.query(&sql, &params).await {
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
    Lost,
    /// The statement failed. Under `REPEATABLE READ` and `SERIALIZABLE`, a lost job can also appear as a serialization
    /// failure.
    Postgres(PostgresError),
}

impl fmt::Display for FinishError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lost => "can't finish the job: this attempt no longer holds it",
            Self::Postgres(_) => "can't finish the job in the transaction",
        })
    }
}

impl Error for FinishError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(self, if let Self::Postgres(error) = self { Some(error) } else { None })
    }
}

impl Retryable for FinishError {
    /// Always true, so that a handler that returns the error doesn't make the job a dead job: the next attempt may succeed.
    fn is_retryable(&self) -> bool {
        true
    }
}
