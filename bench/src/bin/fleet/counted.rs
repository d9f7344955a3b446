//! A store that counts how often workers call `take`.

use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreError, StoreFuture, Taken, Update,
};

static TAKES: AtomicU64 = AtomicU64::new(0);

/// Returns the takes of all instances. Each trial has its own process.
pub(crate) fn takes() -> u64 {
    TAKES.load(Ordering::Relaxed)
}

pub(crate) struct Counted<S>(pub(crate) S);

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $name<'a>(&'a self, queue: &'a QueueInfo, $($argument: $type),*) -> StoreFuture<'a, $output> {
            self.0.$name(queue, $($argument),*)
        }
    )*};
}

impl<S: JobStore> JobStore for Counted<S> {
    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        limit: usize,
    ) -> StoreFuture<'a, Taken> {
        TAKES.fetch_add(1, Ordering::Relaxed);
        self.0.take(queue, ended, limit)
    }

    fn wait<'a>(&'a self, queue: &'a QueueInfo, since: u64) -> BoxFuture<'a, ()> {
        self.0.wait(queue, since)
    }

    fn leave<'a>(&'a self, queue: &'a QueueInfo) -> BoxFuture<'a, ()> {
        self.0.leave(queue)
    }

    fn storage_location(&self) -> Option<String> {
        self.0.storage_location()
    }

    fn wants_every_delay(&self) -> bool {
        self.0.wants_every_delay()
    }

    fn as_any(&self) -> Option<&dyn Any> {
        self.0.as_any()
    }

    forward! {
        push(job: NewJob) -> Pushed;
        push_all(jobs: Vec<NewJob>) -> Vec<Result<Pushed, StoreError>>;
        update(updates: Vec<Update>) -> Vec<Hold>;
        dead(after: u64, limit: usize) -> Vec<DeadJob>;
        retry(ids: Vec<String>) -> usize;
        remove(ids: Vec<String>) -> usize;
        counts() -> Counts;
        find(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        find_durable(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        list(filter: Filter, after: Option<String>, limit: usize) -> RecordPage;
        control(command: Command) -> usize;
        groups(query: GroupQuery) -> Vec<GroupStatus>;
        queue_names(limit: usize) -> Vec<String>;
    }
}
