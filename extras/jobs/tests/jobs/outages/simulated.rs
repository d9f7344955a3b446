//! Outages in virtual time, which every store passes. The tests of the other stores include this file.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use mtaio::error::FlattenErr;
use mtaio::policy::CircuitBreaker;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{Job, JobExt, JobQueue, JobQueueBuilder, RunReport};
use mtaio_runtime::{Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const DAY: Duration = Duration::from_hours(24);
pub(crate) const CALL_TIME: Duration = Duration::from_millis(100);

/// The group whose service can be down.
pub(crate) const VENDOR: &str = "vendor";
pub(crate) const OTHER: &str = "other";

/// Opens an instance's connection to the store.
pub(crate) type Connect<'a> = &'a dyn Fn() -> Arc<dyn JobStore>;

/// Instances whose jobs call their group's service through a circuit breaker. A job's value says
/// whether its call always fails.
pub(crate) struct Fleet {
    pub(crate) sim: Sim,
    pub(crate) queue: JobQueue<bool>,
    world: Arc<Mutex<World>>,
    _workers: Vec<Task<RunReport>>,
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) is_down: bool,
    /// The instance that can reach nothing.
    broken: Option<usize>,
    pub(crate) attempts: u64,
    pub(crate) failed_calls: u64,
    /// How many jobs of [`VENDOR`] have succeeded.
    pub(crate) done: usize,
    /// The age at which each job of [`OTHER`] has succeeded.
    pub(crate) other_ages: Vec<Duration>,
}

pub(crate) fn waiting() -> JobQueueBuilder<bool> {
    JobQueue::builder("calls").wait_out_outages(DAY).max_running_per_group(16)
}

impl Fleet {
    pub(crate) fn start(
        sim: &Sim,
        connect: Connect<'_>,
        builder: &JobQueueBuilder<bool>,
        instances: usize,
    ) -> Result<Self> {
        let world = Arc::<Mutex<World>>::default();
        let mut workers = Vec::new();
        for index in 0..instances {
            let queue = builder.clone().build(sim, connect())?;
            let breaker = || CircuitBreaker::builder(sim).build();
            let instance = Arc::new(Instance {
                sim: sim.clone(),
                index,
                world: Arc::clone(&world),
                vendor: breaker()?,
                other: breaker()?,
            });
            let handler = move |job| Arc::clone(&instance).handle(job);
            workers.push(sim.spawn(async move { queue.run(32, handler).await }));
        }

        let queue = builder.clone().build(sim, connect())?;
        Ok(Self { sim: sim.clone(), queue, world, _workers: workers })
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    pub(crate) async fn push(&self, group: &str, jobs: usize) -> Result<()> {
        self.queue.push_all((0..jobs).map(|_| self.queue.push(&false).group(group))).await?;
        Ok(())
    }

    /// Returns how long it takes until this many jobs of [`VENDOR`] have succeeded.
    pub(crate) async fn recover(&self, jobs: usize) -> Result<Duration> {
        let began = self.sim.now();
        self.world().is_down = false;
        while self.world().done < jobs {
            let counts = self.queue.counts().await?;
            ensure!(counts.dead == 0 && self.sim.now() - began < 2_000 * SECOND, "{counts:?}");
            self.sim.sleep(SECOND).await;
        }
        Ok(self.sim.now() - began)
    }
}

struct Instance {
    sim: Sim,
    index: usize,
    world: Arc<Mutex<World>>,
    vendor: CircuitBreaker,
    other: CircuitBreaker,
}

impl Instance {
    async fn handle(self: Arc<Self>, job: Job<bool>) -> Result<()> {
        self.world.lock().unwrap().attempts += 1;
        let is_vendor = job.group() == Some(VENDOR);
        let breaker = if is_vendor { &self.vendor } else { &self.other };
        breaker.run(self.call(is_vendor, *job)).await.flatten_err()?;

        let mut world = self.world.lock().unwrap();
        if is_vendor {
            world.done += 1;
        } else {
            world.other_ages.push(job.age());
        }
        Ok(())
    }

    async fn call(&self, is_vendor: bool, is_poison: bool) -> Result<()> {
        self.sim.sleep(CALL_TIME).await;
        let mut world = self.world.lock().unwrap();
        let fails = is_poison || is_vendor && world.is_down || world.broken == Some(self.index);
        world.failed_calls += u64::from(fails);
        ensure!(!fails, "status 503");
        Ok(())
    }
}

pub(crate) async fn a_backlog_resumes_within_30_s_and_delays_no_other_group(
    sim: &Sim,
    connect: Connect<'_>,
    outage: Duration,
    jobs: usize,
) -> Result<()> {
    let fleet = Fleet::start(sim, connect, &waiting(), 1)?;
    fleet.push(VENDOR, 20).await?;
    fleet.recover(20).await?;

    fleet.world().is_down = true;
    fleet.push(VENDOR, jobs).await?;
    for _ in 0..10 {
        fleet.push(OTHER, 1).await?;
        sim.sleep(outage / 10 + Duration::from_millis(sim.entropy() % 3_000)).await;
    }
    let ages = fleet.world().other_ages.clone();
    ensure!(ages.len() == 10 && ages.iter().all(|age| *age < SECOND), "{ages:?}");

    let took = fleet.recover(20 + jobs).await?;
    println!(
        "{jobs} jobs were done {took:?} after an outage of {outage:?}; others: {:?}",
        ages.iter().max()
    );
    ensure!(took <= 30 * SECOND, "{took:?}");
    Ok(())
}

pub(crate) async fn an_instance_that_can_reach_nothing_stalls_no_other(
    sim: &Sim,
    connect: Connect<'_>,
) -> Result<()> {
    let fleet = Fleet::start(sim, connect, &waiting(), 3)?;
    fleet.world().broken = Some(0);
    let began = sim.now();
    for number in 1..=1_500 {
        fleet.push(VENDOR, 1).await?;
        sim.sleep_until(began + SECOND * number / 25).await;
    }

    let done = fleet.world().done;
    println!("{done} of 1,500 jobs were done in their minute");
    ensure!(done > 1_450, "{done}");
    fleet.recover(1_500).await?;
    Ok(())
}
