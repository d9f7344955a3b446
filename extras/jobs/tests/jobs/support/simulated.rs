//! Helpers for scenarios in virtual time, and a store that records the calls that matter to them.

use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use mtaio_jobs::store::{JobStore, QueueInfo, StoreError, StoreFuture, Update};
use mtaio_jobs::{Job, JobQueue, JobState, MemoryStore, RunReport};
use mtaio_runtime::{RuntimeExt, Task};
use mtaio_sim::{Explore, Sim};

use crate::support::proxy::{Call, Hook, Proxy};
use crate::support::stores::stores;

pub(crate) type Store = Arc<dyn JobStore>;

/// Runs a scenario with a few seeds, in memory and on a file.
pub(crate) fn on_each_store(scenario: impl AsyncFn(Sim, Store) -> anyhow::Result<()>) {
    simulate(&|sim| {
        let scenario = &scenario;
        Box::pin(async move {
            for store in stores() {
                scenario(sim.clone(), store).await?;
            }
            Ok(())
        })
    });
}

/// Runs a scenario with a few seeds on a [`Spy`].
pub(crate) fn on_spy(scenario: impl AsyncFn(Sim, Spy) -> anyhow::Result<()>) {
    simulate(&|sim| Box::pin(scenario(sim, Spy::with_hook(MemoryStore::new(), Arc::default()))));
}

fn simulate<'a>(scenario: &dyn Fn(Sim) -> LocalBoxFuture<'a, anyhow::Result<()>>) {
    let explore = Explore::new().seeds(0..3).allow_leaks().max_time(secs(7_200));
    Sim::explore(explore, |sim| async move { scenario(sim).await.unwrap() });
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs workers until the task is dropped.
pub(crate) fn start<F>(
    sim: &Sim,
    queue: &JobQueue<u32>,
    workers: usize,
    work: impl FnOnce(Job<u32>, Sim) -> F + Clone + Send + 'static,
) -> Task<RunReport>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let (queue, rt) = (queue.clone(), sim.clone());
    let work = move |job| {
        Box::pin(work.clone()(job, rt.clone())) as futures_util::future::BoxFuture<'static, _>
    };
    sim.spawn(async move { queue.run(workers, work).await })
}

pub(crate) async fn state(queue: &JobQueue<u32>, id: &str) -> JobState {
    queue.status(id).await.unwrap().state
}

/// A store whose calls are recorded and can fail.
pub(crate) type Spy = Proxy<Arc<Mutex<Calls>>>;

#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) updates: Vec<Vec<Update>>,
    /// The size of each `push_all`.
    pub(crate) chunks: Vec<usize>,
    /// Whether `push_all`, `update` and `find` fail.
    pub(crate) is_down: bool,
    /// Whether updates with steps fail.
    pub(crate) is_full: bool,
}

impl Spy {
    pub(crate) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.hook.lock().unwrap()
    }

    /// The number of steps in each call that had any.
    pub(crate) fn step_writes(&self) -> Vec<usize> {
        let steps = |call: &Vec<Update>| call.iter().map(|update| update.steps.len()).sum();
        self.calls().updates.iter().map(steps).filter(|steps| *steps > 0).collect()
    }
}

impl Hook for Arc<Mutex<Calls>> {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        let mut calls = self.lock().unwrap();
        match call {
            Call::PushAll(jobs) => calls.chunks.push(jobs),
            Call::Update(updates) => {
                let has_steps = updates.iter().any(|update| !update.steps.is_empty());
                calls.updates.push(updates);
                if calls.is_full && has_steps {
                    return Box::pin(ready(Err(StoreError::NoSpace { reason: "planted".into() })));
                }
            }
            Call::Find => {}
            _ => return next,
        }
        if calls.is_down {
            return Box::pin(ready(Err(StoreError::unavailable("down"))));
        }
        next
    }
}
