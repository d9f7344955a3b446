//! Implements [`JobStore`](super::JobStore) on top of a [`Ledger`](super::ledger::Ledger).

/// The origin of a call. The file store serves workers first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    /// Takes, outcomes, renewals and steps. They go first and are never rejected.
    Worker,
    /// Pushes and administration, in FIFO order.
    Client,
}

/// Implements [`JobStore`](super::JobStore) for a store that runs work on a [`Ledger`](super::ledger::Ledger), using
/// the store's `call` and `signals` methods. This is a macro because a ledger's rows borrow from the store's
/// transaction.
macro_rules! job_store_by_ledger {
    ($store:ty, $location:literal) => {
        const _: () = {
            use std::pin::Pin;

            use $crate::store::{
                Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold,
                JobRecord, JobStore, NewJob, Pushed, RecordPage, Taken, Update,
            };

            impl JobStore for $store {
                fn storage_location(&self) -> Option<String> {
                    Some($location.to_owned())
                }

                fn push<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    job: NewJob,
                ) -> StoreFuture<'a, Pushed> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.push(&job))
                }

                fn take<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    ended: Vec<Ended>,
                    most: usize,
                ) -> StoreFuture<'a, Taken> {
                    self.call(queue, CallKind::Worker, move |ledger| ledger.take(&ended, most))
                }

                fn wait<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    since: u64,
                ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
                    Box::pin(self.signals().after(queue, since))
                }

                fn dead<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    after: u64,
                    most: usize,
                ) -> StoreFuture<'a, Vec<DeadJob>> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.dead(after, most))
                }

                fn retry<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    ids: Vec<String>,
                ) -> StoreFuture<'a, usize> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.retry(&ids))
                }

                fn remove<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    ids: Vec<String>,
                ) -> StoreFuture<'a, usize> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.remove(&ids))
                }

                fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
                    self.call(queue, CallKind::Client, |ledger| ledger.counts())
                }

                fn queue_names<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    limit: usize,
                ) -> StoreFuture<'a, Vec<String>> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.queue_names(limit))
                }

                fn push_all<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    jobs: Vec<NewJob>,
                ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.push_all(&jobs))
                }

                fn update<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    updates: Vec<Update>,
                ) -> StoreFuture<'a, Vec<Hold>> {
                    self.call(queue, CallKind::Worker, move |ledger| ledger.update(&updates))
                }

                fn find<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    ids: Vec<String>,
                    detail: Detail,
                ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.find(&ids, detail))
                }

                fn find_durable<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    ids: Vec<String>,
                    detail: Detail,
                ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
                    // A call returns only after its transaction, and all earlier ones, are synced.
                    self.find(queue, ids, detail)
                }

                fn list<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    filter: Filter,
                    after: Option<String>,
                    limit: usize,
                ) -> StoreFuture<'a, RecordPage> {
                    self.call(queue, CallKind::Client, move |ledger| {
                        ledger.list(&filter, after.as_deref(), limit)
                    })
                }

                fn control<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    command: Command,
                ) -> StoreFuture<'a, usize> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.control(&command))
                }

                fn groups<'a>(
                    &'a self,
                    queue: &'a QueueInfo,
                    query: GroupQuery,
                ) -> StoreFuture<'a, Vec<GroupStatus>> {
                    self.call(queue, CallKind::Client, move |ledger| ledger.groups(&query))
                }
            }
        };
    };
}

pub(super) use job_store_by_ledger;
