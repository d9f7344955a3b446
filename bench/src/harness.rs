//! Runs the sides of a benchmark alternately and compares them.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mtaio_tokio::Tokio;
use tokio::runtime::Builder;
use tokio::task::JoinSet;

pub(crate) use crate::Outcome;
use crate::measure::{Number, cpu_nanos, median};

/// A wall ratio is printed only if it is further than this from the CPU ratio.
const WALL_TOLERANCE: f64 = 0.02;

/// The number of tasks in [`TokioHost::in_tasks`].
const TASKS: u64 = 16;

/// The columns that [`print_each_peer`] fills.
pub(crate) const COLUMNS: &[&str] =
    &["benchmark", "mtaio", "alternative", "its time", "CPU ratio", "middle half"];

/// Runs an operation that many times, and returns the nanoseconds that all of them took.
pub(crate) type Side = Box<dyn FnMut(u64) -> Outcome<f64>>;

pub(crate) struct Benchmark {
    /// Operations per round; `None`: as many as take `round`.
    operations: Option<u64>,
    round: Duration,
    max_rounds: usize,
    ours: Side,
    peers: Vec<Peer>,
}

struct Peer {
    name: &'static str,
    target: Option<Target>,
    side: Side,
}

/// The highest acceptable result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// The CPU time of all threads, as a multiple of the peer's. This is the cost that users pay for.
    Cpu(f64),
    /// Wall-clock time, as a multiple of the peer's, for work that several threads share.
    Wall(f64),
}

/// Our results compared with one peer's.
pub(crate) struct Row {
    pub(crate) benchmark: String,
    pub(crate) peer: &'static str,
    /// Nanoseconds per operation.
    pub(crate) ours: f64,
    pub(crate) theirs: f64,
    /// The median of the rounds' ratios of wall-clock time.
    pub(crate) wall: f64,
    /// The same for CPU time, summed over all threads.
    pub(crate) cpu: f64,
    pub(crate) cpu_quartiles: [f64; 2],
    pub(crate) missed: Option<Target>,
}

impl Benchmark {
    pub(crate) fn new(ours: Side) -> Self {
        let round = Duration::from_millis(15);
        Self { operations: None, round, max_rounds: usize::MAX, ours, peers: Vec::new() }
    }

    /// Fixes the number of operations per round, for a side that does all of them together.
    pub(crate) fn operations(mut self, count: u64) -> Self {
        self.operations = Some(count);
        self
    }

    /// Sets how long each side runs in a round. Default: 15 ms.
    pub(crate) fn round(mut self, duration: Duration) -> Self {
        self.round = duration;
        self
    }

    /// Limits the number of rounds, where one takes long.
    pub(crate) fn max_rounds(mut self, limit: usize) -> Self {
        self.max_rounds = limit;
        self
    }

    pub(crate) fn peer(mut self, name: &'static str, target: Option<Target>, side: Side) -> Self {
        self.peers.push(Peer { name, target, side });
        self
    }

    /// Runs only one side, ours or a peer's, so that its instructions can be counted.
    pub(crate) fn run_side(&mut self, peer: Option<&str>, operations: u64) -> Outcome {
        let side = match peer {
            None => &mut self.ours,
            Some(name) => {
                let peer = self.peers.iter_mut().find(|peer| peer.name.contains(name));
                &mut peer.ok_or_else(|| format!("the benchmark has no peer `{name}`"))?.side
            }
        };
        side(operations).map(drop)
    }

    pub(crate) fn run(mut self, name: &str, rounds: usize) -> Outcome<Vec<Row>> {
        let named = |error| format!("{name}: {error}");
        let mut sides: Vec<&mut Side> = vec![&mut self.ours];
        sides.extend(self.peers.iter_mut().map(|peer| &mut peer.side));
        let mut counts = Vec::new();
        for side in &mut sides {
            let count =
                self.operations.map_or_else(|| calibrate(side, self.round), Ok).map_err(named)?;
            side(count).map_err(named)?;
            counts.push(count);
        }
        let (mut samples, mut cpu) = (vec![Vec::new(); sides.len()], vec![Vec::new(); sides.len()]);
        for round in 0..rounds.min(self.max_rounds) {
            for turn in 0..sides.len() {
                let at = (round + turn) % sides.len();
                let before = cpu_nanos();
                let nanos = sides[at](counts[at]).map_err(named)?;
                cpu[at].push((cpu_nanos() - before) / counts[at] as f64);
                samples[at].push(nanos / counts[at] as f64);
            }
        }

        let rows = self.peers.iter().zip(1..).map(|(peer, at)| {
            let cpu_ratios = ratios(&cpu[0], &cpu[at]);
            let [low, cpu, high] = [1, 2, 3].map(|n| cpu_ratios[cpu_ratios.len() * n / 4]);
            let wall = median(ratios(&samples[0], &samples[at]));
            let missed = peer.target.filter(|target| match *target {
                Target::Cpu(limit) => cpu > limit,
                Target::Wall(limit) => wall > limit,
            });
            Row {
                benchmark: name.to_owned(),
                peer: peer.name,
                ours: median(samples[0].clone()),
                theirs: median(samples[at].clone()),
                wall,
                cpu,
                cpu_quartiles: [low, high],
                missed,
            }
        });
        Ok(rows.collect())
    }
}

pub(crate) fn print_each_peer(rows: &[Row]) {
    for Row { benchmark, peer, ours, theirs, wall, cpu, cpu_quartiles: [low, high], .. } in rows {
        print!("| {benchmark} | {} ns | {peer} | {} ns", Number(*ours), Number(*theirs));
        if (wall - cpu).abs() > WALL_TOLERANCE {
            print!(" (wall ratio {wall:.2})");
        }
        println!(" | {cpu:.2} | {low:.2} to {high:.2} |");
    }
}

/// The ratio of each round, in ascending order. Noise can shift one side's median, but it affects
/// both sides of a round.
fn ratios(ours: &[f64], theirs: &[f64]) -> Vec<f64> {
    let mut ratios = Vec::from_iter(ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs));
    ratios.sort_by(f64::total_cmp);
    ratios
}

/// The number of operations that take about one round.
fn calibrate(side: &mut Side, round: Duration) -> Outcome<u64> {
    let round = round.as_nanos() as f64;
    let mut count = 16;
    loop {
        let nanos = side(count)?;
        if nanos >= round / 4.0 {
            // This measurement may have been disturbed, for example by the teardown of another benchmark.
            let nanos = nanos.min(side(count)?).min(side(count)?);
            return Ok(((round / nanos * count as f64) as u64).max(1));
        }
        count *= 4;
    }
}

/// Repeats `operation` on the calling thread.
pub(crate) fn repeated<T>(operation: impl Fn() -> T + 'static) -> Side {
    Box::new(move |count| {
        let start = Instant::now();
        for _ in 0..count {
            black_box(operation());
        }
        Ok(start.elapsed().as_nanos() as f64)
    })
}

/// The runtimes that the benchmarks share.
pub(crate) struct Hosts {
    /// A `current_thread` runtime, and a multi-thread runtime with a worker for each core.
    pub(crate) flavors: [TokioHost; 2],
    /// A multi-thread runtime with one worker, which has no other worker to wake or contend with.
    pub(crate) one_worker: TokioHost,
}

impl Hosts {
    pub(crate) fn new() -> Outcome<Self> {
        let flavors = [
            TokioHost::current_thread()?,
            TokioHost::new("multi_thread", Builder::new_multi_thread())?,
        ];
        Ok(Self { flavors, one_worker: TokioHost::with_workers("one worker", 1)? })
    }
}

/// A tokio runtime, and our adapter for it.
#[derive(Clone)]
pub(crate) struct TokioHost {
    pub(crate) name: &'static str,
    pub(crate) runtime: Arc<tokio::runtime::Runtime>,
    pub(crate) adapter: Tokio,
}

impl TokioHost {
    pub(crate) fn current_thread() -> Outcome<Self> {
        Self::new("current_thread", Builder::new_current_thread())
    }

    /// Creates a runtime with two workers, however many cores there are.
    pub(crate) fn two_workers() -> Outcome<Self> {
        Self::with_workers("two workers", 2)
    }

    fn with_workers(name: &'static str, workers: usize) -> Outcome<Self> {
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(workers);
        Self::new(name, runtime)
    }

    fn new(name: &'static str, mut runtime: Builder) -> Outcome<Self> {
        let runtime = Arc::new(runtime.enable_all().build()?);
        let adapter = Tokio::new(runtime.handle().clone())?;
        Ok(Self { name, runtime, adapter })
    }

    /// Times `body` in a task, where application code runs. In `block_on`, each wait would make
    /// system calls that hide the rest.
    pub(crate) fn side<F>(&self, body: impl Fn(u64) -> F + 'static) -> Side
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let runtime = Arc::clone(&self.runtime);
        Box::new(move |count| {
            let body = body(count);
            let timed = async move {
                let start = Instant::now();
                body.await.map(|()| start.elapsed().as_nanos() as f64)
            };
            runtime.block_on(runtime.spawn(timed))?
        })
    }

    /// Divides the operations among several tasks. `body` gets the numbers of one task's operations.
    pub(crate) fn in_tasks<F>(&self, body: impl Fn(Range<u64>) -> F + 'static) -> Side
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.side(move |count| {
            let share = |task| body(count * task / TASKS..count * (task + 1) / TASKS);
            let tasks = Vec::from_iter((0..TASKS).map(share));
            async move { JoinSet::from_iter(tasks).join_all().await.into_iter().collect() }
        })
    }
}
