//! A memory store whose takes have the latency and the failures of a server.

use futures_util::future::BoxFuture;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold,
    JobRecord, JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreError, StoreFuture,
    Taken, Update,
};

use crate::world::{World, ms};

pub(super) struct RemoteStore {
    w: World,
    inner: MemoryStore,
}

impl RemoteStore {
    pub(super) fn new(w: &World, inner: &MemoryStore) -> Self {
        Self { w: w.clone(), inner: inner.clone() }
    }

    /// Carries the request or the reply of a kind's take over the network.
    async fn transmit(&self, message: &str, kind: &str) -> Result<(), StoreError> {
        let w = &self.w;
        let site = format!("{kind} {message}");
        let number = w.next_attempt(&site, 0);
        if let Some(mean) = w.time("store_ms", "none 1 1 5") {
            w.sleep(w.about(mean, (&site, number))).await;
        }

        let is_lost = match w.choose("store_fault", "none none request reply outage") {
            "outage" => {
                let start = Instant::ZERO + w.about(ms(100), "outage");
                (start..start + ms(1_500)).contains(&w.now())
            }
            lost => lost == message && w.draw((number, &site)) % 100 < 15,
        };
        if is_lost { Err(StoreError::unavailable("connection reset")) } else { Ok(()) }
    }
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $name<'a>(&'a self, queue: &'a QueueInfo, $($argument: $type),*) -> StoreFuture<'a, $output> {
            self.inner.$name(queue, $($argument),*)
        }
    )*};
}

impl JobStore for RemoteStore {
    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        limit: usize,
    ) -> StoreFuture<'a, Taken> {
        Box::pin(async move {
            let kind = queue.name();
            self.w.log("take", format_args!("{kind} outcomes: {}, limit: {limit}", ended.len()));

            self.transmit("request", kind).await?;
            let taken = self.inner.take(queue, ended, limit).await?;
            self.transmit("reply", kind).await?;
            Ok(taken)
        })
    }

    fn wait<'a>(&'a self, queue: &'a QueueInfo, since: u64) -> BoxFuture<'a, ()> {
        self.inner.wait(queue, since)
    }

    #[cfg(feature = "old-store")]
    fn supports(&self, feature: mtaio_jobs::store::Feature) -> bool {
        self.inner.supports(feature)
    }

    #[cfg(feature = "old-store")]
    forward! {
        renew(starts: Vec<mtaio_jobs::store::Start>) -> Vec<bool>;
        repeat(ids: Vec<String>) -> usize;
    }

    #[cfg(not(feature = "old-store"))]
    forward! {
        retry(ids: Vec<String>) -> usize;
    }

    forward! {
        find_durable(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        queue_names(limit: usize) -> Vec<String>;
        push(job: NewJob) -> Pushed;
        update(updates: Vec<Update>) -> Vec<Hold>;
        dead(after: u64, limit: usize) -> Vec<DeadJob>;
        remove(ids: Vec<String>) -> usize;
        counts() -> Counts;
        find(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        list(filter: Filter, after: Option<String>, limit: usize) -> RecordPage;
        control(command: Command) -> usize;
        groups(query: GroupQuery) -> Vec<GroupStatus>;
    }
}
