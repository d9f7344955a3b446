//! A store that forwards its calls to another one, through a hook that can delay, fail or record them.

use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, StoreError, StoreFuture, Taken, Update,
};
use mtaio_runtime::{Runtime, RuntimeExt};

#[derive(Clone)]
pub(crate) struct Proxy<H = Arc<Mutex<State>>> {
    store: Arc<dyn JobStore>,
    pub(crate) hook: H,
}

pub(crate) trait Hook: Send + Sync + 'static {
    /// Returns an error to fail a take that reports these outcomes.
    fn check_outcomes(&self, _: &[Ended]) -> Result<(), StoreError> {
        Ok(())
    }

    /// Returns how long a durable read waits for a standby, or an error if that is unreachable.
    fn replication_delay(&self) -> Result<Option<Duration>, StoreError> {
        Ok(None)
    }

    /// Wraps every call except `wait`. The call reaches the store only if `next` is polled.
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T>;
}

#[allow(dead_code, reason = "the Redis tests have no hook that reads the fields")]
pub(crate) enum Call {
    Push,
    /// Holds the number of jobs.
    PushAll(usize),
    Take,
    Update(Vec<Update>),
    Find,
    List,
    Control,
    Other,
}

/// The settings and counters of the default hook.
#[derive(Default)]
pub(crate) struct State {
    /// The maximum of each push's random delay.
    pub(crate) push_jitter: Duration,
    pub(crate) take_delay: Duration,
    /// The delay of every update.
    pub(crate) renewal_delay: Duration,
    /// Takes fail with this error.
    pub(crate) error: Option<fn() -> StoreError>,
    pub(crate) takes: usize,
    pub(crate) slowest_renewal: Duration,
}

impl Proxy {
    pub(crate) fn new(store: impl JobStore) -> Self {
        Self::with_hook(store, Arc::default())
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.hook.lock().unwrap()
    }
}

impl Hook for Arc<Mutex<State>> {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        queue: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        let (rt, mut state) = (queue.rt(), self.lock().unwrap());
        let (delay, error) = match call {
            Call::Push => (state.push_jitter * (rt.entropy() % 100) as u32 / 100, None),
            Call::Take => {
                state.takes += 1;
                (state.take_delay, state.error)
            }
            Call::Update(_) => (state.renewal_delay, None),
            _ => return next,
        };
        let renewal_began = matches!(call, Call::Update(_)).then(|| rt.now());
        Box::pin(async move {
            rt.sleep(delay).await;
            if let Some(error) = error {
                return Err(error());
            }
            let result = next.await;
            if let Some(began) = renewal_began {
                let mut state = self.lock().unwrap();
                state.slowest_renewal = state.slowest_renewal.max(rt.now() - began);
            }
            result
        })
    }
}

impl<H: Hook> Proxy<H> {
    pub(crate) fn with_hook(store: impl JobStore, hook: H) -> Self {
        Self { store: Arc::new(store), hook }
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        queue: &'a QueueInfo,
        forward: impl FnOnce() -> StoreFuture<'a, T> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        // Some stores start a call before its future is polled, so create that future lazily.
        self.hook.around(call, queue, Box::pin(async move { forward().await }))
    }
}

impl<H: Hook> JobStore for Proxy<H> {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        self.call(Call::Push, queue, move || self.store.push(queue, job))
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        limit: usize,
    ) -> StoreFuture<'a, Taken> {
        if let Err(error) = self.hook.check_outcomes(&ended) {
            return Box::pin(ready(Err(error)));
        }
        self.call(Call::Take, queue, move || self.store.take(queue, ended, limit))
    }

    fn wait<'a>(&'a self, queue: &'a QueueInfo, since: u64) -> BoxFuture<'a, ()> {
        self.store.wait(queue, since)
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        limit: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        self.call(Call::Other, queue, move || self.store.dead(queue, after, limit))
    }

    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        self.call(Call::Other, queue, move || self.store.retry(queue, ids))
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        self.call(Call::Other, queue, move || self.store.remove(queue, ids))
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        self.call(Call::Other, queue, move || self.store.counts(queue))
    }

    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        self.call(Call::PushAll(jobs.len()), queue, move || self.store.push_all(queue, jobs))
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        let call = Call::Update(updates.clone());
        self.call(call, queue, move || self.store.update(queue, updates))
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        self.call(Call::Find, queue, move || self.store.find(queue, ids, detail))
    }

    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        self.call(Call::Find, queue, move || {
            Box::pin(async move {
                let records = self.store.find_durable(queue, ids, detail).await;
                if let Some(delay) = self.hook.replication_delay()? {
                    queue.rt().sleep(delay).await;
                }
                records
            })
        })
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        self.call(Call::List, queue, move || self.store.list(queue, filter, after, limit))
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        self.call(Call::Control, queue, move || self.store.control(queue, command))
    }

    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>> {
        self.call(Call::Other, queue, move || self.store.groups(queue, query))
    }

    fn queue_names<'a>(
        &'a self,
        queue: &'a QueueInfo,
        limit: usize,
    ) -> StoreFuture<'a, Vec<String>> {
        self.call(Call::Other, queue, move || self.store.queue_names(queue, limit))
    }
}
