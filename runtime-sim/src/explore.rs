use std::ops::Range;
use std::panic::Location;
use std::time::Duration;

use mtaio_runtime::{Instant, TaskName};

use crate::choice::Choices;
use crate::search::{Once, Search};
use crate::settings::Settings;
use crate::{Cancel, Explored, Failure, Faults, Replay, Report, Schedule, Sim};

/// Settings of an exploration: which seeds to run, with which schedule, faults and limits. Pass it
/// to [`Sim::explore`].
///
/// Default: seeds 0 to 99, random schedule, no faults, at most ten million polls per run, no time
/// limit. Leaks and unobserved panics are failures.
///
/// # Panics
///
/// The setters panic if a number or a duration is zero, if there are no seeds, or if the depth of
/// [`Schedule::Pct`] is not between 1 and 64.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio_sim::{Explore, Faults, Sim};
///
/// const THOROUGH: Explore = Explore::new()
///     .seeds(0..1_000)
///     .faults(Faults::new().spurious_polls(0.1).late_timers(Duration::from_millis(5)))
///     .max_polls(10_000);
///
/// let explored = Sim::explore(THOROUGH, |_rt| async { /* the scenario */ });
/// assert!(explored.runs() >= 1_000);
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "fuzzing")]
#[doc(alias = "schedule exploration")]
#[must_use = "settings do nothing until they are passed to `Sim::explore`"]
pub struct Explore {
    pub(crate) seeds: Range<u64>,
    pub(crate) settings: Settings,
    pub(crate) cancel: Option<Cancel>,
    pub(crate) run_twice: u64,
    record: bool,
}

impl Explore {
    /// Creates the default settings.
    pub const fn new() -> Self {
        let settings = Settings::new();
        Self { seeds: 0..100, settings, cancel: None, run_twice: 10, record: false }
    }

    /// Sets the seeds to run, one schedule each. Default: `0..100`.
    ///
    /// Environment variables override this: `MTAIO_SIM_SEEDS=k` runs `k`
    /// times as many seeds, `MTAIO_SIM_SEED=n` runs only the seed `n`, and `MTAIO_SIM_REPLAY=..`
    /// runs only that [`Replay`].
    pub const fn seeds(self, seeds: Range<u64>) -> Self {
        assert!(
            seeds.start < seeds.end,
            "`Explore::seeds` was given an empty range, expected one seed or more"
        );
        Self { seeds, ..self }
    }

    /// Sets the order in which runnable tasks are polled. Default: [`Schedule::Random`].
    pub const fn schedule(mut self, schedule: Schedule) -> Self {
        if let Schedule::Pct(depth) = schedule {
            assert!(
                1 <= depth && depth <= 64,
                "`Schedule::Pct` was given an invalid depth, expected 1 to 64"
            );
        }
        self.settings.schedule = schedule;
        self
    }

    /// Injects faults. Default: none.
    pub const fn faults(mut self, faults: Faults) -> Self {
        self.settings.faults = faults;
        self
    }

    /// Drops a task at a different point in each run. See [`Cancel`].
    pub const fn cancel(mut self, cancel: Cancel) -> Self {
        self.cancel = Some(cancel);
        self
    }

    /// Limits the number of polls in one run, across all tasks. A run that needs more is a
    /// [`Livelock`](crate::Diagnosis::Livelock). Default: 10,000,000.
    pub const fn max_polls(mut self, polls: u64) -> Self {
        assert!(polls > 0, "`Explore::max_polls` was given 0, expected 1 or more");
        self.settings.max_polls = polls;
        self
    }

    /// Limits the virtual time of one run. A run that needs more is a
    /// [`Livelock`](crate::Diagnosis::Livelock). Default: no limit.
    ///
    /// Set it if the scenario has periodic timers, as job workers and Redis clients do. Without it,
    /// they keep a stuck run going until [`max_polls`](Self::max_polls), which can take minutes.
    pub const fn max_time(mut self, time: Duration) -> Self {
        let nanos = time.as_nanos();
        assert!(nanos > 0, "`Explore::max_time` was given zero, expected 1 ns or more");
        let most = u64::MAX as u128;
        self.settings.max_time =
            Instant::from_nanos(if nanos < most { nanos as u64 } else { u64::MAX });
        self
    }

    /// Looks for lost wakeups before every clock advance, not just when the run is stuck. This also finds lost wakeups
    /// that are masked by a timer, such as a retry after a timeout.
    ///
    /// Each check polls every task, which makes a run take up to twice as long.
    pub const fn rescue_before_time(mut self) -> Self {
        self.settings.rescue_before_time = true;
        self
    }

    /// Runs the first seed and every `every`-th seed after it twice, and compares the two runs. If
    /// they differ, the run fails with [`Nondeterminism`](crate::Diagnosis::Nondeterminism). Default: 10. With
    /// 1, every seed runs twice.
    pub const fn run_twice(mut self, every: u64) -> Self {
        assert!(every > 0, "`Explore::run_twice` was given 0, expected 1 or more");
        self.run_twice = every;
        self
    }

    /// Ends a run as soon as the scenario has ended, like a real runtime's `block_on`. Tasks
    /// and timers that are still alive are dropped and not reported as a [`Leak`](crate::Diagnosis::Leak).
    pub const fn allow_leaks(mut self) -> Self {
        self.settings.allow_leaks = true;
        self
    }

    /// Allows other threads to wake tasks. By default, such a wakeup is reported as
    /// [`Nondeterminism`](crate::Diagnosis::Nondeterminism). This also turns off running seeds twice. Use it for
    /// scenarios in which a poll waits for the other thread, for example with `join`.
    pub const fn allow_foreign_wakes(mut self) -> Self {
        self.settings.allow_foreign_wakes = true;
        self
    }

    /// Allows every waker of a task to wake it, not only the waker of its last poll. Use it for
    /// third-party futures that rely on never being moved to another task. See
    /// [`StaleWaker`](crate::Diagnosis::StaleWaker).
    pub const fn allow_stale_wakers(mut self) -> Self {
        self.settings.allow_stale_wakers = true;
        self
    }

    /// Allows a [`Task`](mtaio_runtime::Task) to panic even though it was detached, or dropped without being
    /// awaited. By default that fails the run as [`Panicked`](crate::Diagnosis::Panicked), because a failed
    /// assertion in such a task would go unnoticed.
    ///
    /// A task that belongs to a `TaskExecutor` or `Supervisor` doesn't need this: its owner reports the panic.
    pub const fn allow_unobserved_panics(mut self) -> Self {
        self.settings.allow_unobserved_panics = true;
        self
    }

    /// Records the schedule of each run for its [`Report`]. The schedule of a failing seed is
    /// always recorded.
    pub const fn record(mut self) -> Self {
        self.record = true;
        self
    }

    /// Runs one seed with these settings, except for [`cancel`](Self::cancel). The range of
    /// [`seeds`](Self::seeds) does not matter.
    ///
    /// # Errors
    ///
    /// The [`Failure`], as for [`Sim::try_run`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::Explore;
    ///
    /// let left = Explore::new().allow_leaks().run_seed(1, |rt| async move {
    ///     rt.spawn(std::future::pending::<()>()).detach();
    ///     "done"
    /// });
    /// std::assert_matches!(left, Ok("done"));
    /// ```
    #[track_caller]
    pub fn run_seed<F: Future>(
        &self,
        seed: u64,
        f: impl FnOnce(Sim) -> F,
    ) -> Result<F::Output, Failure> {
        self.run_reported(seed, f).1
    }

    /// Like [`run_seed`](Self::run_seed), and also returns the [`Report`] of the run, whether it
    /// failed or not.
    #[track_caller]
    pub fn run_reported<F: Future>(
        &self,
        seed: u64,
        f: impl FnOnce(Sim) -> F,
    ) -> (Report, Result<F::Output, Failure>) {
        let (ran, output) = self.once(seed).run(self.settings, root_name(), Some(seed), f);
        let report = ran.report.clone();
        match output {
            Ok(output) => (report, Ok(output)),
            Err(finding) => (report, Err(Failure::new(Some(seed), finding, ran.report))),
        }
    }

    fn once(&self, seed: u64) -> Once {
        let choices = Choices::from_seed(seed);
        let choices = if self.record { choices.recorded() } else { choices };
        Once { choices, cancel: None, records_steps: false }
    }

    /// Runs the schedule that `replay` describes, with these settings. They must match the settings under which the
    /// replay was found.
    ///
    /// # Errors
    ///
    /// The [`Failure`], with the steps of the run.
    ///
    /// # Examples
    ///
    /// ```
    /// # use mtaio_runtime as mtaio;
    /// use mtaio::RuntimeExt;
    /// use mtaio_sim::{Explore, Replay};
    ///
    /// let replay: Replay = "s0=1".parse()?;
    /// let order = Explore::new().run_replay(&replay, |rt| async move {
    ///     let [first, second] = [1, 2].map(|number| {
    ///         let rt = rt.clone();
    ///         rt.clone().spawn(async move { (rt.now().as_nanos(), number) })
    ///     });
    ///     (first.await.is_ok(), second.await.is_ok())
    /// });
    /// std::assert_matches!(order, Ok((true, true)));
    /// # use mtaio_runtime::Runtime;
    /// # Ok::<(), mtaio_sim::ParseReplayError>(())
    /// ```
    #[track_caller]
    pub fn run_replay<F: Future>(
        &self,
        replay: &Replay,
        f: impl FnOnce(Sim) -> F,
    ) -> Result<F::Output, Failure> {
        let choices = Choices::from_replay(replay.clone());
        let once =
            Once { choices, cancel: self.cancel.map(|cancel| (cancel, 0)), records_steps: true };
        let (ran, output) = once.run(self.settings, root_name(), None, f);
        output.map_err(|finding| Failure::replayed(replay.clone(), finding, ran))
    }

    /// Runs the seeds, stopping at the first failure.
    #[track_caller]
    pub(crate) fn run<F>(&self, f: impl Fn(Sim) -> F) -> Result<Explored, Failure>
    where
        F: Future<Output = ()>,
    {
        Search::new(self, root_name(), &|rt| Box::pin(f(rt))).run()
    }
}

impl Default for Explore {
    fn default() -> Self {
        Self::new()
    }
}

/// The name of the scenario's own task.
#[track_caller]
fn root_name() -> TaskName {
    TaskName::from(format!("root at {}", Location::caller()))
}
