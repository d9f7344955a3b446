use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mtaio_runtime::{Instant, Runtime, RuntimeExt, TaskName};

use crate::choice::{Chance, Stream};
use crate::shared::Shared;
use crate::trace::What;
use crate::{Explore, Explored, Failure, RunUntilStalled, SimSleep};

/// A handle to a simulation, as a [`Runtime`]. It is cheap to clone.
///
/// [`run`](Self::run), [`try_run`](Self::try_run) and [`explore`](Self::explore) start a simulation
/// and pass this handle to the scenario. The simulation ends when they return. A handle that is
/// kept longer belongs to a [runtime that is gone](Runtime#after-the-runtime-is-gone).
///
/// Other threads may call the handle while a poll waits for them, for example with `join`. The seed
/// does not decide when such a call happens, so nothing else in the scenario should depend on its
/// effects at that time.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{Runtime, RuntimeExt};
/// use mtaio_sim::Sim;
///
/// const DAY: Duration = Duration::from_hours(24);
///
/// Sim::run(1, |rt| async move {
///     let start = rt.now();
///     rt.sleep(DAY).await; // Takes no real time.
///     assert_eq!(rt.now() - start, DAY);
/// });
/// ```
#[derive(Clone)]
#[doc(alias = "deterministic simulation")]
#[doc(alias = "deterministic simulation testing")]
#[doc(alias = "virtual time")]
#[doc(alias = "simulator")]
pub struct Sim {
    shared: Arc<Shared>,
}

impl Sim {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::clone(shared) }
    }

    pub(crate) const fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Runs the scenario `f` once, with the schedule of `seed`, and returns its result.
    ///
    /// The same seed always runs the same schedule. Tasks that the scenario left behind are dropped
    /// before this returns.
    ///
    /// # Panics
    ///
    /// If the run fails, with the report of the [`Failure`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::Sim;
    ///
    /// let answer = Sim::run(1, |rt| async move { rt.spawn(async { 42 }).await });
    /// std::assert_matches!(answer, Ok(42));
    /// ```
    #[track_caller]
    pub fn run<F: Future>(seed: u64, f: impl FnOnce(Self) -> F) -> F::Output {
        match Self::try_run(seed, f) {
            Ok(output) => output,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Self::run), but returns a failure as a value. [`Explore::run_seed`] does the
    /// same with other settings.
    ///
    /// # Errors
    ///
    /// The [`Failure`], such as a deadlock, a leak, a livelock or a panic.
    #[track_caller]
    pub fn try_run<F: Future>(seed: u64, f: impl FnOnce(Self) -> F) -> Result<F::Output, Failure> {
        Explore::new().run_seed(seed, f)
    }

    /// Runs the scenario `f` once for each seed of `explore`, and reports the first failure.
    ///
    /// # Panics
    ///
    /// - If a seed fails, with the report of the [`Failure`] and the command that replays it.
    /// - If the environment variable `MTAIO_SIM_SEED`, `MTAIO_SIM_SEEDS` or `MTAIO_SIM_REPLAY` is
    ///   malformed.
    /// - If the task that [`Explore::cancel`] should drop never existed.
    ///
    /// # Examples
    ///
    /// ```should_panic
    /// use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    /// use std::sync::Arc;
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::{Explore, Sim};
    ///
    /// Sim::explore(Explore::new().seeds(0..100), |rt| async move {
    ///     let last = Arc::new(AtomicU32::new(0));
    ///     let [first, second] = [1, 2].map(|number| {
    ///         let last = Arc::clone(&last);
    ///         rt.spawn(async move { last.store(number, Relaxed) })
    ///     });
    ///     let _both = (first.await, second.await);
    ///     assert_eq!(last.load(Relaxed), 2, "some seed runs them in the other order");
    /// });
    /// ```
    #[track_caller]
    pub fn explore<F>(explore: Explore, f: impl Fn(Self) -> F) -> Explored
    where
        F: Future<Output = ()>,
    {
        match Self::try_explore(explore, f) {
            Ok(explored) => explored,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`explore`](Self::explore), but returns the failure as a value.
    ///
    /// # Errors
    ///
    /// The [`Failure`] of the first seed that fails.
    ///
    /// # Panics
    ///
    /// If an environment variable is malformed, or if the task that [`Explore::cancel`] should drop
    /// never existed.
    #[track_caller]
    pub fn try_explore<F>(explore: Explore, f: impl Fn(Self) -> F) -> Result<Explored, Failure>
    where
        F: Future<Output = ()>,
    {
        explore.run(f)
    }

    /// Waits until nothing else can run: every other task has ended or is waiting. No time passes.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: dropping the future loses nothing.
    ///
    /// # Examples
    ///
    /// ```
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::{Instant, Runtime, RuntimeExt};
    /// use mtaio_sim::Sim;
    ///
    /// Sim::run(1, |rt| async move {
    ///     let task = rt.spawn(async { 42 });
    ///     rt.run_until_stalled().await;
    ///     assert!(task.is_finished());
    ///     assert_eq!(rt.now(), Instant::ZERO);
    /// });
    /// ```
    pub fn run_until_stalled(&self) -> RunUntilStalled {
        RunUntilStalled::new(Arc::clone(&self.shared))
    }

    /// Waits for `time` to pass and for everything that happens in that period, including at its final instant. With
    /// [late timers](crate::Faults::late_timers) it may take longer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. The clock does not depend on this future: it moves whenever nothing can run.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::Sim;
    ///
    /// Sim::run(1, |rt| async move {
    ///     let sleep = rt.sleep(Duration::from_mins(1));
    ///     let sleeper = rt.spawn(sleep);
    ///     rt.advance(Duration::from_secs(59)).await;
    ///     assert!(!sleeper.is_finished());
    ///     rt.advance(Duration::from_secs(1)).await;
    ///     assert!(sleeper.is_finished());
    /// });
    /// ```
    pub async fn advance(&self, time: Duration) {
        self.sleep(time).await;
        self.run_until_stalled().await;
    }

    /// Sets the [wall clock](Runtime::wall_clock) of the simulation and all its hosts. It keeps running from `time`.
    /// [`now`](Runtime::now) and timers are not affected.
    ///
    /// Call it first in a scenario to start just before a scheduled time. Call it later to simulate a clock jump.
    ///
    /// # Panics
    ///
    /// If `time` is not in the years 1970 to 9999.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::{Duration, UNIX_EPOCH};
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::{Runtime, RuntimeExt};
    /// use mtaio_sim::Sim;
    ///
    /// let three_am = UNIX_EPOCH + Duration::from_secs(1_772_334_000); // 2026-03-01 03:00 UTC
    /// Sim::run(0, |rt| async move {
    ///     rt.set_wall_clock(three_am - Duration::from_secs(5));
    ///     rt.sleep(Duration::from_secs(5)).await;
    ///     assert_eq!(rt.wall_clock(), three_am);
    /// });
    /// ```
    #[doc(alias = "start time")]
    #[track_caller]
    pub fn set_wall_clock(&self, time: SystemTime) {
        let origin = time.duration_since(SystemTime::UNIX_EPOCH).ok();
        let Some(origin) = origin.filter(|origin| *origin < YEAR_10000) else {
            panic!("`Sim::set_wall_clock` was given {time:?}, expected the years 1970 to 9999")
        };
        let mut state = self.shared.lock();
        // Mix the time into the trace, so that a time taken from the real clock is reported as nondeterminism.
        state.trace.mix(What::Time, origin.as_nanos() as u64);
        state.wall_clock_origin = (origin, self.now());
        state.wall_clock = (Duration::ZERO, false);
    }

    /// Returns true with this probability, to make something rare happen at this place in a
    /// scenario or test double. It counts as a deviation from the [FIFO schedule](crate::Replay),
    /// so a shrunk schedule contains only the rare events that matter.
    ///
    /// Named after FoundationDB's `BUGGIFY` macro.
    ///
    /// # Panics
    ///
    /// If `probability` is not between 0 and 1.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_sim::Sim;
    ///
    /// async fn read(rt: &Sim, bytes: &[u8]) -> Vec<u8> {
    ///     let most = if rt.buggify(0.1) { 1 } else { bytes.len() };
    ///     bytes.iter().copied().take(most).collect()
    /// }
    ///
    /// let lengths: Vec<usize> = (0..100)
    ///     .map(|seed| Sim::run(seed, |rt| async move { read(&rt, b"all of it").await.len() }))
    ///     .collect();
    /// assert!(lengths.contains(&1) && lengths.contains(&9));
    /// ```
    pub fn buggify(&self, probability: f64) -> bool {
        let Some(chance) = Chance::new(probability) else {
            panic!("`Sim::buggify` was given {probability}, expected 0 to 1")
        };
        let mut state = self.shared.lock();
        state.choices.decide(Stream::Buggify, 2, |generator| u64::from(chance.hits(generator))) == 1
    }
}

/// 10000-01-01 00:00 UTC. Date libraries and some platforms can't represent later times.
const YEAR_10000: Duration = Duration::from_secs(253_402_300_800);

impl Runtime for Sim {
    type Sleep = SimSleep;

    /// Virtual time. It starts at [`Instant::ZERO`].
    fn now(&self) -> Instant {
        self.shared.now()
    }

    /// Starts at 2025-01-01 00:00 UTC unless it is [set](Sim::set_wall_clock), and follows virtual time except
    /// for [jumps](crate::Faults::wall_clock_jumps).
    fn wall_clock(&self) -> SystemTime {
        let state = self.shared.lock();
        let (origin, set_at) = state.wall_clock_origin;
        let right = SystemTime::UNIX_EPOCH + origin + (self.now() - set_at);
        match state.wall_clock {
            (off, false) => right + off,
            (off, true) => right - off,
        }
    }

    /// Random bits that depend on the seed only.
    fn entropy(&self) -> u64 {
        let mut state = self.shared.lock();
        let bits = state.choices.entropy();
        state.trace.mix(What::Entropy, bits);
        bits
    }

    fn id_entropy(&self) -> u64 {
        self.entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> SimSleep {
        SimSleep::new(Arc::clone(&self.shared), deadline, None)
    }

    /// A panic in `future` ends only that task. The run continues, and then fails with
    /// [`Diagnosis::Panicked`](crate::Diagnosis::Panicked).
    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.shared.spawn(name, Box::pin(future), None);
    }

    /// Runs `job` on the simulation's thread, like a task that is polled once.
    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.shared.spawn_blocking(job, None);
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim").field("now", &self.now()).finish_non_exhaustive()
    }
}
