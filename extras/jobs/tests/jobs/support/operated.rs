//! A chaos workload for any store: jobs with keys, groups, steps, sleeps and snoozes, while an operator cancels, pauses,
//! replaces and waits. The caller injects the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join_all, join4};
use mtaio::time::Backoff;
use mtaio_jobs::{Job, JobError, JobExt, JobQueue, JobQueueBuilder, JobState, Priority};
use mtaio_runtime::{Instant, Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;

use super::instance::Instance;
use super::witness::{below, millis};

const JOBS: u32 = 10;
const LEASE: Duration = Duration::from_secs(1);
const CAP: usize = 3;
const GROUP_CAP: usize = 2;

/// The id of the job that is replaced, and its values.
const LATEST: &str = "latest";
const VERSIONS: std::ops::RangeInclusive<u32> = 100..=103;

pub(crate) fn builder() -> JobQueueBuilder<u32> {
    let builder = JobQueue::builder("operated").lease(LEASE).max_attempts(1_000);
    let builder = builder.max_running(CAP as u64).max_running_per_group(GROUP_CAP as u64);
    builder.backoff(Backoff::constant(Duration::from_millis(10))).cancel_grace(LEASE / 2)
}

/// Records and checks what the handlers and the operator do.
#[derive(Clone, Default)]
pub(crate) struct Audit(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The key and the group of each handler that is running, by fencing token.
    running: BTreeMap<u64, (String, String)>,
    /// For each key, the latest value that has started.
    started: BTreeMap<String, u32>,
    /// The idempotency keys of the steps whose call has returned.
    stored_steps: BTreeSet<String>,
    completed: BTreeSet<u32>,
    /// The jobs that the operator tried to cancel, and when the store confirmed it.
    cancelled: BTreeMap<u32, Option<Instant>>,
    paused_at: Option<Instant>,
    /// A panic in a handler would only fail its attempt, so broken promises are collected here.
    broken: BTreeSet<&'static str>,
}

impl State {
    fn require(&mut self, holds: bool, promise: &'static str) {
        self.broken.extend((!holds).then_some(promise));
    }
}

struct Running(Audit, u64);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().running.remove(&self.1);
    }
}

/// Retries a call until the store confirms it.
async fn confirmed<T, E, F>(sim: &Sim, call: impl Fn() -> F) -> T
where
    F: IntoFuture<Output = Result<T, E>>,
{
    loop {
        if let Ok(reply) = call().await {
            return reply;
        }
        sim.sleep(Duration::from_millis(20)).await;
    }
}

impl Audit {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_running_jobs(&self) -> bool {
        !self.lock().running.is_empty()
    }

    /// Starts two workers on an instance.
    pub(crate) fn work(&self, instance: &Instance, queue: JobQueue<u32>) {
        let (audit, rt) = (self.clone(), instance.clone());
        let handle = async move |job| audit.handle(job, &rt.hooks.sim).await;
        instance.spawn(async move { queue.run(2, handle).await }).detach();
    }

    /// Pushes and operates the jobs. The task ends when all of them have ended, and panics if a promise is broken.
    pub(crate) fn operate(&self, sim: &Sim, queue: JobQueue<u32>) -> Task<()> {
        let (audit, sim) = (self.clone(), sim.clone());
        sim.clone().spawn(async move {
            let (sim, queue) = (&sim, &queue);
            let pushes = audit.push_and_wait(sim, queue);
            join4(pushes, audit.cancel(sim, queue), audit.pause(sim, queue), replace(sim, queue))
                .await;
            assert_eq!(audit.lock().broken, BTreeSet::new(), "these promises were broken");
            assert_eq!(confirmed(sim, || queue.counts()).await.jobs(), 0);
            let groups = confirmed(sim, || queue.busiest_groups(9)).await;
            assert!(groups.is_empty(), "a slot has leaked: {groups:?}");
        })
    }

    fn start(&self, job: &Job<u32>, sim: &Sim) -> Running {
        let (key, group) =
            (job.key().unwrap_or(LATEST).to_owned(), job.group().unwrap().to_owned());
        let mut state = self.lock();
        let in_group = state.running.values().filter(|(_, other)| *other == group).count();
        let holds = state.running.len() < CAP && in_group < GROUP_CAP;
        state.require(holds, "caps");
        let holds = state.running.values().all(|(other, _)| *other != key);
        state.require(holds, "one per key");
        let holds = state.started.insert(key.clone(), **job) <= Some(**job);
        state.require(holds, "order per key");
        // A take that was on its way may still start a job, for as long as its lease lasts.
        let is_recent = |time: Option<Instant>| time.is_none_or(|time| sim.now() - time < LEASE);
        let holds = is_recent(state.paused_at);
        state.require(holds, "no start during a pause");
        let cancelled_at = state.cancelled.get(&**job).copied().flatten();
        let holds = is_recent(cancelled_at);
        state.require(holds, "no start after a cancellation");
        state.running.insert(job.fence(), (key, group));
        Running(self.clone(), job.fence())
    }

    async fn handle(&self, job: Job<u32>, sim: &Sim) -> anyhow::Result<()> {
        let _running = self.start(&job, sim);
        self.step(&job, sim, "first").await?;
        job.set_progress(0.5);
        match below(sim, 8) {
            0 => anyhow::bail!("no luck"),
            1 => anyhow::bail!(job.snooze(millis(sim, 500))),
            2 => job.sleep("nap", millis(sim, 500)).await?,
            // Longer than the lease.
            3 => sim.sleep(millis(sim, 2_500)).await,
            _ => {}
        }
        self.step(&job, sim, "second").await?;
        job.set_result(&*job)?;
        self.lock().completed.insert(*job);
        Ok(())
    }

    async fn step(&self, job: &Job<u32>, sim: &Sim, name: &str) -> Result<(), JobError> {
        let step = job.step(name, async |step| {
            let is_new = !self.lock().stored_steps.contains(&step.idempotency_key());
            self.lock().require(is_new, "a stored step doesn't run again");
            sim.sleep(millis(sim, 300)).await;
            anyhow::Ok(step.idempotency_key())
        });
        let key = step.await?;
        self.lock().stored_steps.insert(key);
        Ok(())
    }

    async fn push_and_wait(&self, sim: &Sim, queue: &JobQueue<u32>) {
        let mut waiters = Vec::new();
        for value in 0..JOBS {
            let priority =
                [Priority::Low, Priority::Normal, Priority::High][below(sim, 3) as usize];
            let push =
                || queue.push(&value).id(value).key(value % 5).group(value % 2).priority(priority);
            confirmed(sim, push).await;
            let (audit, rt, queue) = (self.clone(), sim.clone(), queue.clone());
            waiters.push(sim.spawn(async move { audit.wait(&rt, &queue, value).await }));
            sim.sleep(millis(sim, 200)).await;
        }
        join_all(waiters).await.into_iter().for_each(Result::unwrap);
    }

    async fn wait(&self, sim: &Sim, queue: &JobQueue<u32>, value: u32) {
        let id = value.to_string();
        let status = queue.wait(&id).await.unwrap();
        match status.state {
            JobState::Succeeded => {
                assert!(self.lock().completed.contains(&value));
                assert_eq!(status.result().unwrap(), Some(value));
            }
            JobState::Cancelled => assert!(self.lock().cancelled.contains_key(&value)),
            state => panic!("job {value} is {state:?}"),
        }
        sim.sleep(2 * LEASE).await;
        assert_eq!(confirmed(sim, || queue.status(&id)).await.state, status.state);
    }

    async fn cancel(&self, sim: &Sim, queue: &JobQueue<u32>) {
        for _ in 0..3 {
            sim.sleep(millis(sim, 1_500)).await;
            let value = below(sim, JOBS.into()) as u32;
            let id = value.to_string();
            self.lock().cancelled.entry(value).or_default();
            if confirmed(sim, || queue.cancel(&id)).await {
                self.lock().cancelled.insert(value, Some(sim.now()));
            }
        }
    }

    async fn pause(&self, sim: &Sim, queue: &JobQueue<u32>) {
        sim.sleep(millis(sim, 2_000)).await;
        let group = queue.group(0);
        confirmed(sim, || group.pause_for(LEASE)).await;
        confirmed(sim, || queue.pause()).await;
        self.lock().paused_at = Some(sim.now());
        sim.sleep(millis(sim, 3_000)).await;
        self.lock().paused_at = None;
        confirmed(sim, || queue.resume()).await;
    }
}

/// The latest version must run last, regardless of what happens to earlier ones.
async fn replace(sim: &Sim, queue: &JobQueue<u32>) {
    for version in VERSIONS {
        sim.sleep(millis(sim, 1_000)).await;
        confirmed(sim, || queue.push(&version).id(LATEST).group(0).delay(LEASE / 5).replace())
            .await;
    }
    assert_eq!(queue.wait(LATEST).await.unwrap().result().unwrap(), Some(*VERSIONS.end()));
}
