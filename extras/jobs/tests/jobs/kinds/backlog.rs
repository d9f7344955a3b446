//! During a backlog, a kind briefly delays its next call to gather the outcomes of quick jobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_jobs::store::{QueueInfo, StoreFuture};
use mtaio_jobs::{Jobs, JobsBuilder, MemoryStore, Workers};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Hooked, Hooks, scaled};

use super::{App, Fault, HIGH, K, LOW, Work, eight_kinds, push, push_each, work};
use crate::support::proxy::{Call, Hook, Proxy};

const MICROSECOND: Duration = Duration::from_micros(1);
pub(super) const MILLISECOND: Duration = Duration::from_millis(1);

/// How long a take lasts.
pub(super) const POSTGRES: Duration = Duration::from_millis(3);
const REDIS: Duration = Duration::from_micros(300);
pub(super) const DISTANT: Duration = Duration::from_millis(20);

pub(super) const HANGS: Work = Work(Duration::ZERO, Some(Fault::Hangs));

/// The clock of a pool. Its timers are rounded up to the next millisecond, like tokio's.
#[derive(Clone)]
struct Coarse {
    /// With a stopped clock, calls seem to take no time, so the pool never delays one. That is the baseline.
    stopped_at: Option<Instant>,
}

impl Hooks for Coarse {
    fn now(&self, rt: &impl Runtime) -> Instant {
        self.stopped_at.unwrap_or_else(|| rt.now())
    }

    fn sleep_until<R: Runtime>(&self, rt: &R, deadline: Instant) -> R::Sleep {
        let nanos = deadline.saturating_add(rt.now() - self.now(rt)).as_nanos();
        let tick = nanos.checked_next_multiple_of(1_000_000);
        rt.sleep_until(tick.map_or(Instant::MAX, Instant::from_nanos))
    }
}

/// Delays and counts takes. It is never overloaded, so saving a call doesn't speed up the others.
#[derive(Clone)]
pub(super) struct Server {
    sim: Sim,
    take_time: Duration,
    /// How much shorter or longer a take may be, as a fraction.
    jitter: f64,
    /// Whether every fifth take is as slow as a distant server's.
    has_spikes: bool,
    takes: Arc<AtomicUsize>,
}

impl Server {
    pub(super) fn new(sim: &Sim, take_time: Duration) -> Self {
        Self { sim: sim.clone(), take_time, jitter: 0.33, has_spikes: false, takes: Arc::default() }
    }

    pub(super) fn steady(sim: &Sim, take_time: Duration) -> Self {
        Self { jitter: 0.0, ..Self::new(sim, take_time) }
    }

    fn takes(&self) -> usize {
        self.takes.load(Ordering::Relaxed)
    }

    pub(super) fn builder(&self, gathers: bool) -> JobsBuilder<App> {
        let hooks = Coarse { stopped_at: (!gathers).then(|| self.sim.now()) };
        let rt = Hooked { rt: self.sim.clone(), hooks };
        eight_kinds(&rt, Proxy::with_hook(MemoryStore::new(), self.clone()))
    }

    pub(super) fn jobs(&self) -> Jobs<App> {
        self.builder(true).build().unwrap()
    }
}

impl Hook for Server {
    fn around<'a, T: Send + 'a>(
        &'a self,
        call: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        if !matches!(call, Call::Take) {
            return next;
        }
        let number = self.takes.fetch_add(1, Ordering::Relaxed);
        let is_spike = self.has_spikes && number % 5 == 4;
        let take_time = if is_spike { DISTANT } else { self.take_time };
        let time = take_time.mul_f64(1.0 + self.jitter * (2.0 * spread(number) - 1.0));
        Box::pin(async move {
            self.sim.sleep(time).await;
            next.await
        })
    }
}

/// Returns a number from 0 to 1. Unlike random ones, even a few in a row cover the range evenly.
pub(super) fn spread(index: usize) -> f64 {
    (index as f64 * 0.618_033_988_75).fract()
}

/// How long the jobs of a backlog take.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lengths {
    Empty,
    /// The median in milliseconds. One job in ten takes over three times as long, and one in a hundred ten times.
    LongTailed(u32),
    /// One job in eight takes this many milliseconds, and the others are empty.
    Stragglers(u32),
    /// The jobs of the first kind hang, and the others are empty.
    HangingKind,
}

impl Lengths {
    fn work(self, kind: usize, index: usize) -> Work {
        let quantile = spread(1 + index + 1_000 * kind);
        let time = match self {
            Self::HangingKind if kind == 0 => return HANGS,
            Self::LongTailed(median) => {
                let odds = quantile.min(0.995) / (1.0 - quantile.min(0.995));
                (median * MILLISECOND).mul_f64(odds.sqrt())
            }
            Self::Stragglers(time) if quantile < 0.125 => time * MILLISECOND,
            _ => (20 * MICROSECOND).mul_f64(quantile),
        };
        Work(time, None)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) take_time: Duration,
    pub(super) workers: usize,
    pub(super) kinds: usize,
    pub(super) lengths: Lengths,
}

pub(super) struct Measured {
    pub(super) time: Duration,
    pub(super) takes_per_job: f64,
}

impl Shape {
    /// Measures how long it takes to start `count` jobs of a backlog that doesn't run out.
    pub(super) async fn measure(self, sim: &Sim, count: usize, gathers: bool) -> Measured {
        self.measure_with(sim, count, gathers, |workers| workers).await
    }

    pub(super) async fn measure_batched(self, sim: &Sim, count: usize) -> Measured {
        self.measure_with(sim, count, true, Workers::batch_calls).await
    }

    async fn measure_with(
        self,
        sim: &Sim,
        count: usize,
        gathers: bool,
        configure: fn(Workers<App>) -> Workers<App>,
    ) -> Measured {
        let server = Server::new(sim, self.take_time);
        let jobs = server.builder(gathers).build().unwrap();
        let per_kind = count.min(count * 3 / 2 / self.kinds) + 2 * self.workers;
        for kind in 0..self.kinds {
            push_each(&jobs, kind, (0..per_kind).map(|index| self.lengths.work(kind, index))).await;
        }

        let app = App::new(sim);
        let began = sim.now();
        let _workers = sim.spawn(configure(jobs.workers(self.workers, app.clone())).into_future());
        wait_for_starts(sim, &app, count).await;

        let starts = &app.log().starts;
        Measured {
            time: starts[count - 1].1 - began,
            takes_per_job: server.takes() as f64 / starts.len() as f64,
        }
    }
}

pub(super) async fn wait_for_starts(sim: &Sim, app: &App, count: usize) {
    let began = sim.now();
    while app.log().starts.len() < count {
        let elapsed = sim.now() - began;
        assert!(elapsed < Duration::from_mins(10), "the pool should keep starting jobs");
        sim.sleep(100 * MICROSECOND + elapsed / 50).await;
    }
}

pub(super) fn explore(seeds: u64, scenario: impl AsyncFn(Sim)) {
    Sim::explore(Explore::new().seeds(0..seeds).allow_leaks(), |sim| scenario(sim));
}

#[test]
fn a_batch_of_empty_jobs_needs_one_take() {
    explore(scaled(5), async |sim| {
        for take_time in [POSTGRES, REDIS] {
            let shape = Shape { take_time, workers: 16, kinds: 5, lengths: Lengths::Empty };
            let baseline = shape.measure(&sim, 500, false).await;
            let gathered = shape.measure(&sim, 500, true).await;

            assert!(baseline.takes_per_job > 0.55, "{}", baseline.takes_per_job);
            assert!(gathered.takes_per_job <= 0.45, "{}", gathered.takes_per_job);
            assert!(gathered.time < baseline.time * 2 / 3, "{shape:?}");
        }
    });
}

pub(super) fn shapes() -> Vec<Shape> {
    use Lengths::{Empty, HangingKind, LongTailed, Stragglers};

    let mut shapes = Vec::new();
    for lengths in
        [Empty, LongTailed(2), LongTailed(20), LongTailed(200), Stragglers(2), HangingKind]
    {
        for (take_time, kinds) in [(POSTGRES, 1), (POSTGRES, 5), (REDIS, 1), (REDIS, 5)] {
            for workers in [1, 2, 4, 16, 64] {
                if !matches!(lengths, HangingKind) || (kinds > 1 && workers > 1) {
                    shapes.push(Shape { take_time, workers, kinds, lengths });
                }
            }
        }
    }
    shapes
}

#[test]
fn gathering_slows_no_backlog_by_a_tenth() {
    // Without all seeds, this checks every seventh shape.
    let step = if scaled(5) == 5 { 1 } else { 7 };
    for shape in shapes().into_iter().step_by(step) {
        let compared = Explore::new().allow_leaks().run_seed(0, async |sim| {
            let count = 150 + 6 * shape.workers;
            let baseline = shape.measure(&sim, count, false).await.time;
            let gathered = shape.measure(&sim, count, true).await.time;
            assert!(gathered < baseline * 11 / 10, "{shape:?}: {gathered:?}, not {baseline:?}");
        });
        compared.unwrap();
    }
}

#[test]
fn one_slow_take_does_not_delay_the_next() {
    async fn measure(sim: &Sim, gathers: bool) -> Duration {
        let server = Server { has_spikes: true, ..Server::steady(sim, REDIS) };
        let jobs = server.builder(gathers).build().unwrap();
        push_each(&jobs, 0, (0..120).map(|index| Work(DISTANT.mul_f64(spread(index)), None))).await;

        let app = App::new(sim);
        let began = sim.now();
        let _workers = sim.spawn(jobs.workers(4, app.clone()).only::<K<0>>().into_future());
        wait_for_starts(sim, &app, 100).await;

        let (_, last_start) = app.log().starts[99];
        last_start - began
    }

    explore(scaled(2), async |sim| {
        let baseline = measure(&sim, false).await;
        let gathered = measure(&sim, true).await;
        assert!(gathered < baseline * 21 / 20, "{gathered:?}, not {baseline:?}");
    });
}

#[test]
fn kinds_of_empty_jobs_get_the_shares_of_their_priorities() {
    explore(scaled(5), async |sim| {
        let (jobs, app) = (Server::new(&sim, POSTGRES).jobs(), App::new(&sim));
        let shares = [(HIGH, 16), (0, 4), (1, 4), (LOW, 1)];
        for (kind, share) in shares {
            push_each(&jobs, kind, (0..50 * share + 25).map(|n| Lengths::Empty.work(kind, n)))
                .await;
        }
        let _workers = sim.spawn(jobs.workers(25, app.clone()).into_future());
        wait_for_starts(&sim, &app, 30 * 25).await;

        let started = app.started_kinds();
        for (kind, share) in shares {
            let count = started.iter().filter(|started| **started == kind).count();
            assert!((22 * share..=40 * share).contains(&count), "kind {kind} started {count} jobs");
        }
    });
}

#[test]
fn a_hanging_kind_holds_only_its_share_of_the_workers() {
    explore(scaled(10), async |sim| {
        let (jobs, app) = (Server::new(&sim, POSTGRES).jobs(), App::new(&sim));
        push(&jobs, 0, HANGS, 32).await;
        push(&jobs, 1, work(0), 150).await;
        let _workers = sim.spawn(jobs.workers(16, app.clone()).into_future());
        wait_for_starts(&sim, &app, 100).await;
        assert_eq!(app.log().running[0], 8);
    });
}

#[test]
fn a_rare_kind_starts_within_two_takes_behind_a_flood_of_empty_jobs() {
    explore(scaled(50), async |sim| {
        let (jobs, app) = (Server::steady(&sim, POSTGRES).jobs(), App::new(&sim));
        push_each(&jobs, 0, (0..60).map(|index| Lengths::Empty.work(0, index))).await;
        let _workers = sim.spawn(jobs.workers(4, app.clone()).into_future());
        sim.sleep(5 * POSTGRES + MICROSECOND * (sim.entropy() % 3_000) as u32).await;

        push(&jobs, 1, work(0), 1).await;
        // One take of the flood's has to end, which frees a worker.
        sim.sleep(2 * POSTGRES + 50 * MICROSECOND).await;
        assert!(app.started_kinds().contains(&1));
    });
}

#[test]
fn no_take_is_delayed_without_a_backlog() {
    explore(scaled(20), async |sim| {
        let (jobs, app) = (Server::steady(&sim, DISTANT).jobs(), App::new(&sim));
        let _workers = sim.spawn(jobs.workers(4, app.clone()).into_future());
        sim.sleep(Duration::from_secs(1)).await;

        // Each job arrives just after the one before has started.
        for started in 1..=4 {
            push(&jobs, 0, HANGS, 1).await;
            sim.sleep(DISTANT + MICROSECOND).await;
            assert_eq!(app.log().starts.len(), started);
        }
    });
}

/// Returns a backlog whose second take, with two workers, starts an empty job and one that hangs.
async fn backlog_with_a_straggler(server: &Server) -> Jobs<App> {
    let jobs = server.jobs();
    push_each(&jobs, 0, [work(0), work(0), HANGS]).await;
    push(&jobs, 0, work(0), 10).await;
    jobs
}

#[test]
fn a_straggler_delays_a_take_by_one_take_and_at_most_25_ms() {
    explore(scaled(20), async |sim| {
        for (take_time, delay) in [(DISTANT, DISTANT), (10 * DISTANT, 25 * MILLISECOND)] {
            let server = Server::steady(&sim, take_time);
            let jobs = backlog_with_a_straggler(&server).await;
            let _workers = sim.spawn(jobs.workers(2, App::new(&sim)).only::<K<0>>().into_future());

            sim.sleep(2 * take_time + delay - MILLISECOND).await;
            assert_eq!(server.takes(), 2);
            sim.sleep(2 * MILLISECOND).await;
            assert_eq!(server.takes(), 3);
        }
    });
}

#[test]
fn a_shutdown_ends_the_delay() {
    explore(scaled(20), async |sim| {
        let server = Server::steady(&sim, DISTANT);
        let jobs = backlog_with_a_straggler(&server).await;
        let stop = CancellationToken::new();
        let workers = jobs.workers(2, App::new(&sim)).only::<K<0>>().until(&stop);
        let workers = sim.spawn(workers.drain_within(Duration::ZERO).into_future());
        sim.sleep(2 * DISTANT + MILLISECOND).await;
        assert_eq!(server.takes(), 2, "the third take should be delayed");

        stop.cancel();
        let stopped_at = sim.now();
        sim.sleep(MICROSECOND).await;
        assert_eq!(server.takes(), 3);

        // The straggler may be released in a take of its own.
        let summary = workers.await.unwrap().into_result().unwrap();
        assert!(sim.now() - stopped_at <= 2 * DISTANT);
        assert_eq!((summary.succeeded, summary.unconfirmed), (2, 0));
    });
}

#[test]
fn leases_are_renewed_during_a_backlog() {
    explore(scaled(5), async |sim| {
        let lease = Duration::from_secs(1);
        let jobs =
            Server::new(&sim, DISTANT).builder(true).defaults(move |queue| queue.lease(lease));
        let jobs = jobs.build().unwrap();
        for kind in 0..2 {
            push(&jobs, kind, work(0), 20).await;
            push(&jobs, kind, work(2), 1).await;
            push(&jobs, kind, work(0), 300).await;
        }

        let summary = jobs.workers(6, App::new(&sim)).until_empty().await.into_result().unwrap();
        assert_eq!((summary.succeeded, summary.failed, summary.lost), (642, 0, 0));
    });
}
