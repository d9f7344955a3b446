//! The typed queue: its settings, and pushing, inspecting and controlling its jobs.

// rustdoc lists methods in the order of these modules, and this file's own last.
mod basics;
pub(crate) mod push_all;

pub(crate) mod builder;
pub(crate) mod cancel_handler;
mod control;
pub(crate) mod criteria;
pub(crate) mod dead_hook;
pub(crate) mod error_pattern;
pub(crate) mod error_search;
pub(crate) mod group;
pub(crate) mod internal;
pub(crate) mod list;
mod observed;
pub(crate) mod outages;
pub(crate) mod push;
pub(crate) mod push_hook;
pub(crate) mod settings;
mod shared;
pub(crate) mod stats;
pub(crate) mod status;
mod waiters;

use std::fmt;
use std::sync::Arc;

use mtaio::cache::CodecError;

use self::cancel_handler::CancelHandler;
use self::dead_hook::DeadHook;
pub(crate) use self::observed::Attempts;
pub(crate) use self::shared::{Common, Shared, check_group};
use crate::JobStats;
use crate::format::fields::JobCodec;
use crate::store::{Counts, DeadJob, StoreError};

/// A durable queue of jobs of type `T`. Clones refer to the same queue.
///
/// [`push`](Self::push) adds a job, and [`run`](Self::run) starts the workers that process them.
///
/// Queues with the same name in the same store also share their jobs, even across processes if the store is a server.
///
/// Use a queue alone if its handler has to borrow local data. Otherwise, use `Jobs`, which lets
/// several kinds of job share workers. Don't put a limiter inside the handlers for that, because
/// jobs would time out while they wait for it. To move a queue's stored jobs to `Jobs`, give the
/// kind the queue's name and codec, and give each schedule its old `name`.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio_jobs::{Job, JobQueue, MemoryStore};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// async fn send(address: Job<String>) -> std::io::Result<()> {
///     println!("welcome, {}", *address);
///     Ok(())
/// }
///
/// let mails = JobQueue::<String>::builder("mails")
///     .timeout(Duration::from_secs(30))
///     .build(&rt, MemoryStore::new())?;
/// mails.push(&"ada@example.com".to_owned()).await?;
///
/// // `until_empty` suits a script or a test. A service keeps waiting for new jobs, with
/// // `.until(&stop)` instead.
/// let summary = mails.run(4, send).until_empty().await.into_result()?;
/// assert_eq!(summary.succeeded, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "background jobs")]
#[doc(alias = "task queue")]
#[doc(alias = "outbox")]
pub struct JobQueue<T> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) codec: Arc<dyn JobCodec<T>>,
    pub(crate) on_dead: Option<DeadHook<T>>,
    pub(crate) on_cancel: Option<CancelHandler>,
    pub(crate) prepare: push::Prepare<T>,
}

impl<T> JobQueue<T> {
    /// Returns the name of the queue.
    pub fn name(&self) -> &str {
        self.shared.info.name()
    }

    /// Returns the queue's statistics, without waiting for the store.
    ///
    /// The gauges are as of this process's last call to the store. For 15 minutes after each call of this method, a
    /// background task refreshes them every 2 s, so they follow the store on any instance that is being monitored. For an
    /// exact result on demand, use [`counts`](Self::counts).
    ///
    /// To export the metrics of a queue that you use alone, call
    /// `registry.watch("mails", move || mails.stats())`. Unlike `Jobs::watch`, that exports no
    /// histograms.
    pub fn stats(&self) -> JobStats {
        self.shared.watch();
        self.shared.stats()
    }

    /// Counts the jobs in the store.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    #[doc(alias = "getJobCounts")]
    pub async fn counts(&self) -> Result<Counts, StoreError> {
        self.shared.counts().await
    }

    /// Returns up to `limit` dead jobs, in the order in which they died. For the next page, pass the
    /// [`number`](DeadJob::number) of the last one as `after`; 0 starts at the first.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    #[doc(alias = "dead letter queue")]
    pub async fn dead(&self, after: u64, limit: usize) -> Result<Vec<DeadJob>, StoreError> {
        self.shared.store.dead(&self.shared.info, after, limit).await
    }

    /// Decodes the value of a dead job.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a `T`, which may be why the job is dead.
    pub fn decode(&self, job: &DeadJob) -> Result<T, CodecError>
    where
        T: 'static,
    {
        self.codec.decode(&job.payload)
    }

    /// Requeues a dead job with a fresh set of attempts. Returns `false` if there is no dead job with this id.
    ///
    /// The job resumes after its completed [steps](crate::JobExt::step). To start over, use [`restart`](Self::restart).
    ///
    /// # Examples
    ///
    /// ```
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let store = mtaio_jobs::MemoryStore::new();
    /// # let invoices = mtaio_jobs::JobQueue::<u32>::builder("invoices").build(&rt, store)?;
    /// # invoices.push(&17).id("order-17").await?;
    /// # let fail = async |_: mtaio_jobs::Job<u32>| Err::<(), _>(mtaio::GiveUp::new("no address"));
    /// # invoices.run(1, fail).until_empty().await.into_result()?;
    /// let dead = invoices.dead(0, 100).await?;
    /// assert_eq!(dead[0].id, "order-17");
    ///
    /// assert!(invoices.retry("order-17").await?);
    /// assert_eq!(invoices.counts().await?.waiting, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been requeued.
    #[doc(alias = "redrive")]
    #[doc(alias = "requeue")]
    pub async fn retry(&self, id: &str) -> Result<bool, StoreError> {
        self.shared.retry(id).await
    }

    /// Requeues all jobs that are currently dead, in the order in which they died. Returns how many there were.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached. Some jobs may have been requeued by then.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some jobs may have been requeued.
    pub async fn retry_all(&self) -> Result<usize, StoreError> {
        let Shared { store, info, .. } = &*self.shared;
        self.shared.each_dead_page(|ids| store.retry(info, ids)).await
    }

    /// Removes a job in any state. Returns `false` if there is no job with this id. The id is remembered as if the job
    /// had been cancelled.
    ///
    /// A running job is dropped within a few seconds, whichever process runs it. Unlike [`cancel`](Self::cancel), this gives
    /// it no grace period, and it is never [undone](crate::JobQueueBuilder::on_cancel). The next job with the same key can start as soon as the removed job has stopped.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may or may not have been removed.
    pub async fn remove(&self, id: &str) -> Result<bool, StoreError> {
        let removed = self.shared.store.remove(&self.shared.info, vec![id.to_owned()]).await?;
        self.shared.wake_waiters([id]);
        Ok(removed > 0)
    }

    /// Removes all jobs that are currently dead. Returns how many there were. To remove only some, use
    /// [`select`](Self::select).
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached. Some jobs may have been removed by then.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some jobs may have been removed.
    pub async fn remove_all_dead(&self) -> Result<usize, StoreError> {
        self.shared.each_dead_page(|ids| self.shared.remove_dead(ids)).await
    }
}

impl<T> Clone for JobQueue<T> {
    fn clone(&self) -> Self {
        let Self { shared, codec, on_dead, on_cancel, prepare } = self;
        Self {
            shared: Arc::clone(shared),
            codec: Arc::clone(codec),
            on_dead: on_dead.clone(),
            on_cancel: on_cancel.clone(),
            prepare: *prepare,
        }
    }
}

impl<T> fmt::Debug for JobQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stats = self.shared.stats();
        f.debug_struct("JobQueue").field("name", &self.name()).field("stats", &stats).finish()
    }
}
