//! The harness: three instances under traffic, whose releases change.
//!
//! A release states which effects each request should have, and records those that happen. The
//! [`Outcome`] compares the two. With odd seeds, instances also crash, right after an effect.

use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::{BoxFuture, LocalBoxFuture};
use mtaio::{CancellationToken, Runtime, RuntimeExt, Task};
use mtaio_jobs::MemoryStore;
use mtaio_jobs::store::JobStore;
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_test::{Rng, ms, scaled};

use super::journal::{Journal, Outcome};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

const INSTANCES: usize = 3;

/// Starts a release in a new process, and returns its request handler.
pub(crate) type Release = Rc<dyn Fn(&Process) -> Result<Box<dyn Service>>>;

/// Connects a process to the job store.
pub(crate) type Connect = Arc<dyn Fn(&Host) -> Arc<dyn JobStore> + Send + Sync>;

/// The stages that every change goes through. After each, all instances run the same release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// One instance runs the new release for a while, and is rolled back.
    Canary,
    Deploy,
    Rollback,
}

pub(crate) const STAGES: [Stage; 4] =
    [Stage::Canary, Stage::Deploy, Stage::Rollback, Stage::Deploy];

/// Runs scenarios with several seeds, on one kind of job store.
pub(crate) struct Sweep<'a> {
    pub(crate) seeds: u64,
    /// Creates an empty store.
    pub(crate) store: &'a dyn Fn(&Sim) -> Connect,
}

impl Sweep<'_> {
    pub(crate) fn in_memory() -> Self {
        Self { seeds: scaled(10), store: &memory_store }
    }

    /// Starts with the first release, and [rolls out](Fleet::roll_out) each of the others in turn.
    pub(crate) fn deploy(&self, releases: &[Release]) -> Outcome {
        self.run(async |fleet| fleet.deploy(releases).await)
    }

    pub(crate) fn run(&self, scenario: impl AsyncFn(&mut Fleet) -> Result<()>) -> Outcome {
        self.run_each_seed(&scenario)
    }

    fn run_each_seed(&self, scenario: &dyn Scenario) -> Outcome {
        let mut outcome = Outcome::default();
        for seed in 0..self.seeds {
            let result = Sim::run(seed, async |sim| {
                let mut fleet = Fleet::new(&sim, seed, (self.store)(&sim));
                scenario.play(&mut fleet).await?;
                fleet.finish().await?;
                fleet.journal.evaluate(seed, &mut outcome);
                anyhow::Ok(())
            });
            result.unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
        }
        outcome
    }
}

fn memory_store(_: &Sim) -> Connect {
    let store = MemoryStore::new();
    Arc::new(move |_| Arc::new(store.clone()))
}

pub(crate) struct Fleet {
    pub(crate) sim: Sim,
    pub(crate) net: Net,
    pub(crate) journal: Journal,
    connect: Connect,
    rng: Rng,
    has_crashes: bool,
    instances: Vec<Instance>,
    next_request: u64,
}

struct Instance {
    release: Release,
    process: Process,
    service: Box<dyn Service>,
}

impl Fleet {
    fn new(sim: &Sim, seed: u64, connect: Connect) -> Self {
        Self {
            sim: sim.clone(),
            net: Net::new(sim),
            journal: Journal::default(),
            connect,
            rng: Rng::new(seed),
            has_crashes: seed % 2 == 1,
            instances: Vec::new(),
            next_request: 0,
        }
    }

    pub(crate) async fn deploy(&mut self, releases: &[Release]) -> Result<()> {
        self.start(&releases[0]).await?;
        for release in &releases[1..] {
            self.roll_out(release).await?;
        }
        Ok(())
    }

    /// Starts all instances, and serves enough requests to fill the queues and caches.
    pub(crate) async fn start(&mut self, release: &Release) -> Result<()> {
        for slot in 0..INSTANCES {
            self.instances.push(self.launch(slot, release)?);
        }
        self.serve(8).await
    }

    /// Takes a release through all [`STAGES`].
    pub(crate) async fn roll_out(&mut self, new: &Release) -> Result<()> {
        let old = Rc::clone(&self.instances[0].release);
        for stage in STAGES {
            self.go_through(stage, &old, new).await?;
            self.serve(6).await?;
        }
        Ok(())
    }

    /// Returns the numbers of the requests that were served meanwhile.
    pub(crate) async fn go_through(
        &mut self,
        stage: Stage,
        old: &Release,
        new: &Release,
    ) -> Result<Range<u64>> {
        let first = self.next_request;
        if self.has_crashes && self.rng.below(4) > 0 {
            self.journal.crash_after(self.rng.index(8));
        }

        // Each instance's new release, and the number of requests that follow its start.
        let restarts = match stage {
            Stage::Canary => vec![(0, new, 12), (0, old, 0)],
            Stage::Deploy => vec![(0, new, 4), (1, new, 4), (2, new, 0)],
            Stage::Rollback => vec![(0, old, 4), (1, old, 4), (2, old, 0)],
        };
        for (slot, release, requests) in restarts {
            self.replace(slot, release).await?;
            self.serve(requests).await?;
        }
        Ok(first..self.next_request)
    }

    /// Shuts an instance down gracefully, and starts `release` in its place.
    pub(crate) async fn replace(&mut self, slot: usize, release: &Release) -> Result<()> {
        self.instances[slot].process.shut_down().await?;
        self.instances[slot] = self.launch(slot, release)?;
        Ok(())
    }

    /// Replaces all instances, with no requests in between.
    pub(crate) async fn replace_all(&mut self, release: &Release) -> Result<()> {
        for slot in 0..INSTANCES {
            self.replace(slot, release).await?;
        }
        Ok(())
    }

    /// Sends requests to random instances, 0.5 to 1.5 s apart.
    pub(crate) async fn serve(&mut self, requests: u64) -> Result<()> {
        for _ in 0..requests {
            let slot = self.rng.index(INSTANCES);
            self.send(slot).await?;

            let gap = ms(500 + self.rng.below(1_000));
            self.idle(gap).await?;
        }
        Ok(())
    }

    /// Lets time pass without requests. A crashed instance is restarted within a second.
    pub(crate) async fn idle(&mut self, time: Duration) -> Result<()> {
        let end = self.sim.now() + time;
        while self.sim.now() < end {
            self.sim.sleep(SECOND.min(end - self.sim.now())).await;
            self.restart_crashed()?;
        }
        Ok(())
    }

    /// Returns a connection to the job store, for an operator.
    pub(crate) fn store(&self) -> Arc<dyn JobStore> {
        (self.connect)(&self.net.host("operator"))
    }

    /// Resends the request if a crash interrupts it, as a client would.
    async fn send(&mut self, slot: usize) -> Result<()> {
        let request = self.next_request;
        self.next_request += 1;
        loop {
            self.restart_crashed()?;
            let Instance { process, service, .. } = &self.instances[slot];
            let reply = process.crashed.run_until_cancelled(service.serve(request)).await;
            match reply {
                Some(reply) if !process.crashed.is_cancelled() => return reply,
                _ => self.journal.record_resend(request),
            }
        }
    }

    fn restart_crashed(&mut self) -> Result<()> {
        for slot in 0..self.instances.len() {
            if self.instances[slot].process.crashed.is_cancelled() {
                self.instances[slot] = self.launch(slot, &self.instances[slot].release)?;
            }
        }
        Ok(())
    }

    fn launch(&self, slot: usize, release: &Release) -> Result<Instance> {
        let host = self.net.host(&format!("api-{slot}")).restart();
        let process = Process {
            store: (self.connect)(&host),
            host,
            stop: CancellationToken::new(),
            crashed: CancellationToken::new(),
            journal: self.journal.clone(),
            tasks: Arc::default(),
        };
        Ok(Instance { release: Rc::clone(release), service: release(&process)?, process })
    }

    /// Lets the work in progress end, and stops all instances.
    async fn finish(&mut self) -> Result<()> {
        self.idle(25 * SECOND).await?;
        for instance in self.instances.drain(..) {
            instance.process.shut_down().await?;
        }
        Ok(())
    }
}

/// One run of a release, with its runtime and its connection to the job store.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) host: Host,
    pub(crate) store: Arc<dyn JobStore>,
    /// Cancelled when a graceful shutdown begins.
    pub(crate) stop: CancellationToken,
    crashed: CancellationToken,
    journal: Journal,
    tasks: Arc<Mutex<Vec<Task<Result<()>>>>>,
}

impl Process {
    /// Runs background work. A graceful shutdown waits for it, and fails if it has failed.
    pub(crate) fn spawn(&self, work: BoxFuture<'static, Result<()>>) {
        let task = self.host.spawn(work);
        self.tasks.lock().unwrap().push(task);
    }

    /// States that a request must have this effect, exactly once.
    pub(crate) fn expect(&self, request: u64, effect: &str) {
        self.journal.expect(request, effect);
    }

    /// Withdraws what [`expect`](Self::expect) has stated.
    pub(crate) fn forbid(&self, request: u64, effect: &str) {
        self.journal.forbid(request, effect);
    }

    /// Has an effect that takes no time.
    pub(crate) async fn perform(&self, request: u64, effect: &str) {
        self.perform_for(request, effect, Duration::ZERO).await;
    }

    /// Has an effect, such as a call to a provider. The process may crash instead of returning.
    pub(crate) async fn perform_for(&self, request: u64, effect: &str, time: Duration) {
        // The task that crashes its host finishes its poll, which may include other jobs.
        let is_alive = !self.crashed.is_cancelled();
        let now = self.host.now();
        if is_alive && self.journal.record(self.host.name(), request, effect, now..now + time) {
            self.journal.record_crash(self.host.name(), now);
            self.crashed.cancel();
            self.host.crash();
        }

        if self.crashed.is_cancelled() {
            std::future::pending::<()>().await;
        }
        if !time.is_zero() {
            self.host.sleep(time).await;
        }
    }

    async fn shut_down(&self) -> Result<()> {
        self.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap());
        for task in tasks {
            match task.await {
                Ok(result) => result?,
                Err(error) => ensure!(self.crashed.is_cancelled(), error),
            }
        }
        self.host.crash();
        Ok(())
    }
}

/// An async closure that handles a request, given its number.
pub(crate) trait Service {
    fn serve(&self, request: u64) -> LocalBoxFuture<'_, Result<()>>;
}

impl<F: AsyncFn(u64) -> Result<()>> Service for F {
    fn serve(&self, request: u64) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self(request))
    }
}

pub(crate) fn service(serve: impl AsyncFn(u64) -> Result<()> + 'static) -> Box<dyn Service> {
    Box::new(serve)
}

/// Erases a scenario's type, so that the simulator is compiled once for all of them.
trait Scenario {
    fn play<'a>(&'a self, fleet: &'a mut Fleet) -> LocalBoxFuture<'a, Result<()>>;
}

impl<F: AsyncFn(&mut Fleet) -> Result<()>> Scenario for F {
    fn play<'a>(&'a self, fleet: &'a mut Fleet) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self(fleet))
    }
}
