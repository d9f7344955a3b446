//! Pushing and finishing inside the user's transaction, through the store that the queue was built on.

use std::pin::Pin;

use mtaio::ConfigError;
use mtaio_jobs::{__private, Job, JobKind, JobQueue, Jobs, Push, PushAllError, PushError};

use super::{FinishError, PostgresJobs};
use crate::driver::Connection;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Keeps a transaction from committing its writes although the job was not finished with them.
const ABORT: &str =
    "do $$ begin raise 'mtaio: the job cannot be finished in this transaction'; end $$";

/// Adds [`in_tx`](Self::in_tx) to a [`Push`]. The trait is sealed.
pub trait PushInTx: sealed::Sealed {
    /// Pushes the job inside your transaction, and returns its id. The job exists if and only if the transaction commits.
    ///
    /// This calls [`PostgresJobs::push_in`] on the queue's own store. That method lists how order,
    /// deduplication and limits differ from a plain push.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{JobKind, Jobs};
    /// use mtaio_postgres::PushInTx;
    /// use mtaio_postgres::driver::Connection;
    ///
    /// async fn notify(jobs: &Jobs, tx: &mut impl Connection, webhook: &impl JobKind) -> anyhow::Result<String> {
    ///     Ok(jobs.push(webhook).group("acme").in_tx(tx).await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for `push_in`, and [`PushError::Invalid`] if the store is not a [`PostgresJobs`] or an `Arc` of one. If you have
    /// wrapped it in a type of your own, call `push_in`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not be part of the transaction.
    #[must_use = "nothing is pushed until it is awaited"]
    #[doc(alias("outbox", "InsertTx", "transaction"))]
    fn in_tx<'a>(
        self,
        transaction: &'a mut impl Connection,
    ) -> BoxFuture<'a, Result<String, PushError>>
    where
        Self: 'a;
}

impl<T: Sync + 'static> PushInTx for Push<'_, T> {
    fn in_tx<'a>(
        self,
        transaction: &'a mut impl Connection,
    ) -> BoxFuture<'a, Result<String, PushError>>
    where
        Self: 'a,
    {
        Box::pin(
            async move { store_of(__private::queue_of(&self)?)?.push_in(transaction, self).await },
        )
    }
}

/// Adds methods for transactions to [`Jobs`] that are stored in a [`PostgresJobs`]. The trait is sealed.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::{Job, JobKind, Jobs};
/// use mtaio_postgres::JobsInTx;
/// use mtaio_postgres::driver::Connection;
///
/// /// Once the transaction commits, the mails exist and the job that pushed them has succeeded.
/// async fn fan_out<Mail: JobKind>(
///     jobs: &Jobs,
///     tx: &mut impl Connection,
///     job: &Job<impl JobKind>,
///     mails: &[Mail],
/// ) -> anyhow::Result<()> {
///     jobs.push_all_in(tx, mails.iter().map(|mail| jobs.push(mail))).await?;
///     Ok(jobs.finish_in(tx, job).await?)
/// }
/// ```
pub trait JobsInTx: sealed::Sealed {
    /// Pushes many jobs of one kind inside your transaction, in order, and returns how many there were.
    ///
    /// # Errors
    ///
    /// As for [`PostgresJobs::push_all_in`], and also if the kind is not registered or the jobs are in another store.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the first jobs may be part of the transaction.
    #[must_use = "nothing is pushed until it is awaited"]
    #[doc(alias = "bulk")]
    fn push_all_in<'a, K, I>(
        &'a self,
        transaction: &'a mut impl Connection,
        pushes: I,
    ) -> BoxFuture<'a, Result<usize, PushAllError>>
    where
        K: JobKind,
        I: IntoIterator<Item = Push<'a, K>>,
        I::IntoIter: Send + 'a;

    /// Marks a running job as succeeded inside your transaction, so that the transaction's writes happen exactly once.
    ///
    /// # Errors
    ///
    /// As for [`PostgresJobs::finish_in`], and [`FinishError::Invalid`] if the kind is not registered or the jobs are in
    /// another store. After any error, the transaction can't commit.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the mark may or may not be part of the transaction.
    #[must_use = "nothing is finished until it is awaited"]
    #[doc(alias = "JobCompleteTx")]
    fn finish_in<'a, K: JobKind>(
        &'a self,
        transaction: &'a mut impl Connection,
        job: &'a Job<K>,
    ) -> BoxFuture<'a, Result<(), FinishError>>;
}

impl<C> JobsInTx for Jobs<C> {
    fn push_all_in<'a, K, I>(
        &'a self,
        transaction: &'a mut impl Connection,
        pushes: I,
    ) -> BoxFuture<'a, Result<usize, PushAllError>>
    where
        K: JobKind,
        I: IntoIterator<Item = Push<'a, K>>,
        I::IntoIter: Send + 'a,
    {
        match self.queue::<K>().and_then(store_of) {
            Ok(store) => store.push_all_in(transaction, pushes),
            Err(error) => Box::pin(async { Err(__private::push_all_failed(0, error.into())) }),
        }
    }

    fn finish_in<'a, K: JobKind>(
        &'a self,
        transaction: &'a mut impl Connection,
        job: &'a Job<K>,
    ) -> BoxFuture<'a, Result<(), FinishError>> {
        let found = self.queue().and_then(|queue| Ok((queue, store_of(queue)?)));
        Box::pin(async move {
            match found {
                Ok((queue, store)) => store.finish_in(transaction, queue, job).await,
                Err(error) => {
                    let _aborted = transaction.query(ABORT, &[]).await;
                    Err(FinishError::Invalid(error))
                }
            }
        })
    }
}

fn store_of<T>(queue: &JobQueue<T>) -> Result<&PostgresJobs, ConfigError> {
    __private::store_of(queue).ok_or_else(|| {
        let value = format!("{:?} in another store", queue.name());
        ConfigError::new("queue", value, "a queue that was built on a `PostgresJobs`")
    })
}

mod sealed {
    #[expect(unnameable_types, reason = "it seals the traits")]
    pub trait Sealed {}

    impl<T> Sealed for mtaio_jobs::Push<'_, T> {}
    impl<C> Sealed for mtaio_jobs::Jobs<C> {}
}
