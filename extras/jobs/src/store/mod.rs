//! Where jobs are stored: the [`JobStore`] trait and its types.
//!
//! A [`JobQueue`](crate::JobQueue) works on any [`JobStore`]:
//!
//! | store | for |
//! | --- | --- |
//! | `FileStore` (the `file` feature, on by default) | one process |
//! | [`mtaio_redis::jobs::RedisJobs`] | several instances |
//! | [`mtaio_postgres::PostgresJobs`] | several instances, and pushes inside your transactions |
//! | [`MemoryStore`] | tests and simulations |
//!
//! To write your own store, implement the trait and test it with `mtaio_jobs::conformance` (the `conformance` feature).
//!
//! [`mtaio_redis::jobs::RedisJobs`]: ../../mtaio_redis/jobs/struct.RedisJobs.html
//! [`mtaio_postgres::PostgresJobs`]: ../../mtaio_postgres/struct.PostgresJobs.html

mod by_ledger;
mod control;
mod counters;
mod entry;
mod error;
mod fields;
#[cfg(feature = "file")]
mod file;
mod group;
mod info;
mod job;
mod ledger;
mod marks;
mod memory;
mod now;
mod outcome;
mod record;
mod rows;
mod signal;
mod table;
mod update;

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;

pub use self::control::{Command, Condition, Replace};
pub use self::error::StoreError;
#[cfg(feature = "file")]
pub use self::file::Recovered;
pub use self::group::{GroupLimits, GroupQuery, GroupRate};
pub use self::info::QueueInfo;
pub use self::job::{Counts, DeadJob, NewJob, Pushed, Started, Taken};
pub use self::outcome::{End, Ended, Start};
pub use self::record::{Detail, Filter, JobRecord, RecordPage};
pub use self::update::{Hold, StoredStep, Update};

// These have their pages in the crate's root.
#[cfg(feature = "file")]
#[doc(no_inline)]
pub use self::file::{FileStore, MemoryDisk};
#[doc(no_inline)]
pub use self::{
    group::{GroupStatus, Priority},
    job::{DelayReason, JobState},
    memory::MemoryStore,
};

/// The future returned by a [`JobStore`] method.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// Stores the jobs of any number of queues.
///
/// Each call gets the queue's name, limits and runtime in a [`QueueInfo`]. Futures are boxed, so that the trait can be
/// used as `Arc<dyn JobStore>`.
///
/// # Requirements for implementations
///
/// - **Durable**: when a call returns `Ok`, its effect survives a crash of the process and of the store. After an error or
///   a dropped future, the call has taken effect either completely or not at all.
/// - **One at a time**: jobs with the same key form a per-key queue, and only its head can be taken. The head holds the
///   key until it is finished, dead or removed, even while it waits for a retry.
/// - **In order**: a job joins the end of its per-key queue when it is pushed, a delayed job when it is due, and a dead job
///   when it is [requeued](Self::retry).
/// - **Fair**: when a job leaves its per-key queue, the next one goes behind the jobs that are already ready.
/// - **Leases**: an attempt holds its job for [`QueueInfo::lease`] after the take or the last renewal, by the store's own
///   clock. After that, the job can be taken again. The memory and file stores use the runtime's monotonic clock. Redis
///   and PostgreSQL use the server's wall clock, so a jump of that clock shortens or extends leases.
/// - **Fencing tokens grow**: each attempt gets a greater [`Started::fence`] than all earlier ones in the queue, even after
///   a crash or a failover that lost the latest takes.
/// - **Bounded calls**: every method but [`wait`](Self::wait) returns within a few seconds, with an error if necessary.
///   Calls may overlap.
/// - **Any content**: names, ids, keys, groups and errors may contain any character, including NUL. A delay or due time
///   may be huge; the store may shorten it to 100 years.
///
/// Only [`push_all`](Self::push_all) has a default, so the compiler tells you if a store that wraps
/// another doesn't forward a method.
///
/// Workers retry failed calls with backoff. They stop only after [`Damaged`](StoreError::Damaged),
/// [`Newer`](StoreError::Newer), [`InUse`](StoreError::InUse) or [`RuntimeGone`](StoreError::RuntimeGone).
pub trait JobStore: Send + Sync + 'static {
    /// Stores a job, unless its id is taken: by a job in the queue, a dead job, or one that ended less than
    /// [`NewJob::remember`] ago.
    ///
    /// # Errors
    ///
    /// [`StoreError::Full`] if the queue has [`max_jobs`](QueueInfo::max_jobs) jobs, or at least
    /// [`max_dead`](QueueInfo::max_dead) dead ones. A duplicate id is not an error even then.
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed>;

    /// Records the outcomes of attempts, then takes up to `most` due jobs, longest waiting first or as described in
    /// [`GroupLimits`]. It does both in one step, and doesn't wait for a job. Each job taken starts an attempt.
    ///
    /// An outcome is ignored if its job has since ended or been taken again. If the job was removed during this attempt,
    /// any outcome should free its key; otherwise the key stays blocked until the lease expires.
    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken>;

    /// Waits until a job may have become ready after the [`take`](Self::take) that returned `since` as its
    /// [`version`](Taken::version). It may return early.
    ///
    /// The caller handles [`Taken::next_due`] itself: this method covers jobs that other callers push, requeue,
    /// release or resume, and slots that they free. A store that can't send notifications sleeps briefly instead.
    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

    /// Returns up to `most` dead jobs whose [`number`](DeadJob::number) is greater than `after`, in the order in which
    /// they died.
    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>>;

    /// Requeues dead jobs with a fresh set of attempts. Returns how many of `ids` were dead jobs.
    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize>;

    /// Removes jobs in any state, with their [successors](Replace). Their ids are remembered, as cancelled jobs. Returns how
    /// many there were.
    ///
    /// A running attempt loses its job: its next [update](Self::update) gets [`Hold::Lost`].
    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize>;

    /// Counts the jobs.
    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts>;

    /// Pushes up to 1,000 jobs in order, and returns the result of each. The results end with the first error, and the jobs
    /// after that one are not stored. If the whole call fails, the first jobs, or all of them, may have been stored.
    ///
    /// The default pushes one job after another.
    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        Box::pin(async move {
            let mut results = Vec::with_capacity(jobs.len());
            for job in jobs {
                results.push(self.push(queue, job).await);
                if results.last().is_some_and(Result::is_err) {
                    break;
                }
            }
            Ok(results)
        })
    }

    /// Renews the leases of attempts, stores their progress and steps, and reports cancellations.
    /// Returns a reply for each update.
    ///
    /// An attempt whose lease has expired may get its job back if no other attempt has taken it,
    /// unless that would exceed a cap on running jobs.
    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>>;

    /// Looks up at most 1,000 jobs by id. An id that is unknown, or whose deduplication window has closed, gives `None`.
    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>>;

    /// Like [`find`](Self::find), but returns only once the states that it has read are as durable as
    /// a confirmed write. [`JobQueue::wait`](crate::JobQueue::wait) reads a job's final state with it.
    ///
    /// If a write is durable before it is visible, call `find`. Otherwise, as on PostgreSQL, read
    /// and confirm in one request: after a failover, a separate confirmation could succeed on a
    /// server that never had those states.
    ///
    /// **A wrapper must call the inner store's `find_durable`**, or `wait` can report a state that
    /// a failover undoes.
    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>>;

    /// Lists up to `limit` jobs (1 to 1,000), from the start or `after` the [end of the previous page](RecordPage::next).
    ///
    /// A call looks at a bounded number of jobs, however many there are. A job that doesn't change while the pages are read
    /// is listed exactly once, except that a renewal, or a backlog of delayed jobs coming due, may list a job again. An
    /// `after` that the store can't parse is [`Refused`](StoreError::Refused).
    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage>;

    /// Carries out a command with up to 1,000 ids, and returns how many things it changed.
    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize>;

    /// Looks up at most 1,000 groups.
    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>>;

    /// Returns the names of up to `limit` queues in the store, so that [`Jobs`](crate::Jobs) can warn of jobs that no kind
    /// runs. `queue` is any queue of the caller. A store that would need a long scan should return none.
    fn queue_names<'a>(
        &'a self,
        queue: &'a QueueInfo,
        limit: usize,
    ) -> StoreFuture<'a, Vec<String>>;

    /// Says where the jobs are, such as `Redis`, so that a database store can reject another store's queue in a user's
    /// transaction. `None` means unknown, as for a user's wrapper, and is never rejected.
    #[doc(hidden)]
    fn storage_location(&self) -> Option<String> {
        None
    }

    /// Returns whether each job's delay goes into its attributes, even if its queue has no
    /// `expire_after` yet. On Redis, that would take the queue off its fast path.
    #[doc(hidden)]
    fn wants_every_delay(&self) -> bool {
        false
    }

    /// Tells the store that a run has ended, in case other instances rely on this one to take the
    /// queue's jobs. It must return soon, even during an outage.
    #[doc(hidden)]
    fn leave<'a>(&'a self, _: &'a QueueInfo) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async {})
    }

    /// Returns the store itself, if it can push and finish jobs inside a user's transaction.
    #[doc(hidden)]
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }
}

impl<S: JobStore + ?Sized> JobStore for Arc<S> {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        (**self).push(queue, job)
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        (**self).take(queue, ended, most)
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        (**self).wait(queue, since)
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        (**self).dead(queue, after, most)
    }

    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        (**self).retry(queue, ids)
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        (**self).remove(queue, ids)
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        (**self).counts(queue)
    }

    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        (**self).push_all(queue, jobs)
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        (**self).update(queue, updates)
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        (**self).find(queue, ids, detail)
    }

    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        (**self).find_durable(queue, ids, detail)
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        (**self).list(queue, filter, after, limit)
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        (**self).control(queue, command)
    }

    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>> {
        (**self).groups(queue, query)
    }

    fn queue_names<'a>(
        &'a self,
        queue: &'a QueueInfo,
        limit: usize,
    ) -> StoreFuture<'a, Vec<String>> {
        (**self).queue_names(queue, limit)
    }

    fn storage_location(&self) -> Option<String> {
        (**self).storage_location()
    }

    fn wants_every_delay(&self) -> bool {
        (**self).wants_every_delay()
    }

    fn leave<'a>(&'a self, queue: &'a QueueInfo) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        (**self).leave(queue)
    }

    fn as_any(&self) -> Option<&dyn Any> {
        (**self).as_any()
    }
}
