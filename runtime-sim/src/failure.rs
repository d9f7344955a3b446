use std::collections::HashSet;
use std::fmt;

use mtaio_runtime::{Instant, Panic, TaskName};

use crate::driver::Ran;
use crate::hint::Hint;
use crate::panic_hook::Origin;
use crate::trace::Step;
use crate::{Replay, Report};

/// A failed simulation: the diagnosis, the tasks involved, and how to replay it.
///
/// Its `Display` output is the panic message of [`Sim::run`](crate::Sim::run) and
/// [`Sim::explore`](crate::Sim::explore).
///
/// # Examples
///
/// ```
/// use mtaio_sim::{Diagnosis, Sim};
///
/// let failed = Sim::try_run(7, |_rt| std::future::pending::<()>()).err();
/// assert_eq!(failed.map(|failure| failure.diagnosis()), Some(Diagnosis::Deadlock));
/// ```
#[derive(Debug, thiserror::Error)]
pub struct Failure(pub(crate) Box<Inside>);

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Diagnosis {
    /// The scenario had not ended, nothing could run, and no timer would fire. Also reported when a run hits a limit
    /// while the only active tasks are waiting for timers and waking no other task.
    #[doc(alias = "hang")]
    Deadlock,
    /// A task waited for something that had happened, but nothing woke it. An extra poll made it
    /// end, wake or spawn another task, or wait for a timer.
    #[doc(alias = "lost wakeup")]
    #[doc(alias = "missed wakeup")]
    LostWakeup,
    /// Like [`LostWakeup`](Self::LostWakeup), but a waker from an earlier poll was woken. Only the waker from a
    /// future's most recent poll is guaranteed to work. If a task stores its waker, the simulator passes a new one to
    /// the next poll, which exposes code that never updates it.
    StaleWaker,
    /// The run needed more polls than [`Explore::max_polls`](crate::Explore::max_polls) or more
    /// virtual time than [`Explore::max_time`](crate::Explore::max_time).
    #[doc(alias = "busy loop")]
    Livelock,
    /// The scenario had ended and nothing else could run, but tasks or timers were still alive. No
    /// time passes after the end of the scenario, so a sleeping task is a leak too.
    Leak,
    /// A second run of the same seed behaved differently, or another thread woke a task. The
    /// scenario depends on something outside the simulation, so its seeds can't be replayed.
    Nondeterminism,
    /// The scenario panicked, or a task whose panic nobody can observe: one that was detached, dropped without
    /// being awaited, or started with [`spawn_detached`](mtaio_runtime::Runtime::spawn_detached). See
    /// [`Explore::allow_unobserved_panics`](crate::Explore::allow_unobserved_panics).
    Panicked,
}

#[derive(Debug)]
pub(crate) struct Inside {
    /// `None` for a replay.
    pub(crate) seed: Option<u64>,
    pub(crate) finding: Finding,
    pub(crate) report: Report,
    pub(crate) shortest: Option<Shortest>,
    /// For a [`Diagnosis::Nondeterminism`], the failure of one of the runs that differ.
    pub(crate) unrepeatable: Option<Finding>,
    /// Set if the run is part of an exploration. Holds the test's name, if there is one.
    pub(crate) test: Option<Option<String>>,
}

/// The diagnosis of one failed run, with the tasks, timers and panics that explain it.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) diagnosis: Diagnosis,
    pub(crate) at: Instant,
    pub(crate) polls: u64,
    pub(crate) tasks: Vec<TaskName>,
    pub(crate) timers: Vec<TaskName>,
    pub(crate) detail: Option<String>,
    /// The panics that failed the run, one for each of `tasks`.
    pub(crate) panics: Vec<Panic>,
    /// The places in the source that the first panic came from. Empty if they are unknown.
    pub(crate) locations: Vec<String>,
    pub(crate) hints: Vec<Hint>,
}

/// The shortest schedule that was found to fail in the same way.
#[derive(Debug)]
pub(crate) struct Shortest {
    pub(crate) replay: Replay,
    /// The number of deviations before shrinking, and the number of runs that shrinking took.
    pub(crate) before: Option<(usize, u64)>,
    pub(crate) steps: Vec<Step>,
    /// The [details](Finding::panic_details) of this schedule's panic, if they differ from the seed's.
    pub(crate) other_details: Option<String>,
}

impl Finding {
    pub(crate) const fn new(diagnosis: Diagnosis, at: Instant, polls: u64) -> Self {
        Self {
            diagnosis,
            at,
            polls,
            tasks: Vec::new(),
            timers: Vec::new(),
            detail: None,
            panics: Vec::new(),
            locations: Vec::new(),
            hints: Vec::new(),
        }
    }

    /// Whether this looks like the same failure as `other`: the same diagnosis, the same first line
    /// of the panic message, from the same place if both are known, and no tasks that aren't also in
    /// `other`.
    pub(crate) fn is_alike(&self, other: &Self) -> bool {
        let is_place_unknown = self.locations.is_empty() || other.locations.is_empty();
        let others: HashSet<&TaskName> = other.tasks.iter().collect();
        self.diagnosis == other.diagnosis
            && self.summary() == other.summary()
            && (is_place_unknown || self.locations == other.locations)
            && self.tasks.iter().all(|task| others.contains(task))
    }

    /// Looks up the first panic's locations among the `origins` of all panics of the run.
    ///
    /// A panic has several locations if its message quotes an earlier one, as when the scenario
    /// unwraps a `JoinError`.
    pub(crate) fn located(mut self, origins: Vec<Origin>) -> Self {
        let Some(summary) = self.summary() else { return self };
        let quoted = origins.into_iter().filter(|origin| summary.contains(&origin.summary));
        let mut locations: Vec<_> = quoted.map(|origin| origin.location).collect();
        locations.sort_unstable();
        locations.dedup();

        self.locations = locations;
        self
    }

    /// The first panic's message after its first line, such as the values of an `assert_eq!`.
    pub(crate) fn panic_details(&self) -> Option<&str> {
        Some(self.panics.first()?.message().split_once('\n')?.1)
    }

    /// The first line of the first panic's message.
    fn summary(&self) -> Option<&str> {
        Some(self.panics.first()?.message().lines().next().unwrap_or_default())
    }
}

impl Failure {
    pub(crate) fn new(seed: Option<u64>, finding: Finding, report: Report) -> Self {
        let inside =
            Inside { seed, finding, report, shortest: None, unrepeatable: None, test: None };
        Self(Box::new(inside))
    }

    pub(crate) fn replayed(replay: Replay, finding: Finding, ran: Ran) -> Self {
        let shortest = Shortest { replay, before: None, steps: ran.steps, other_details: None };
        Self::new(None, finding, ran.report).with_shortest(shortest)
    }

    pub(crate) fn with_shortest(mut self, shortest: Shortest) -> Self {
        self.0.shortest = Some(shortest);
        self
    }

    pub(crate) fn with_unrepeatable(mut self, finding: Option<Finding>) -> Self {
        self.0.unrepeatable = finding;
        self
    }

    pub(crate) fn of_test(mut self, test: Option<String>) -> Self {
        self.0.test = Some(test);
        self
    }

    /// Returns the kind of failure.
    pub fn diagnosis(&self) -> Diagnosis {
        self.0.finding.diagnosis
    }

    /// Returns the seed that failed. The same seed fails again. `None` for a replay.
    pub fn seed(&self) -> Option<u64> {
        self.0.seed
    }

    /// Returns the virtual time at which the failure was found.
    pub fn at(&self) -> Instant {
        self.0.finding.at
    }

    /// Returns the number of polls before the failure, across all tasks.
    pub fn polls(&self) -> u64 {
        self.0.finding.polls
    }

    /// Returns the tasks involved. Depending on the diagnosis, they are blocked, missed a wakeup, leaked, kept running
    /// or panicked. The scenario's own task is named `root at <location>`, after the line that started the simulation.
    pub fn tasks(&self) -> &[TaskName] {
        &self.0.finding.tasks
    }

    /// Returns the pending timers, each identified by the task waiting for it.
    pub fn timers(&self) -> &[TaskName] {
        &self.0.finding.timers
    }

    /// Returns the message of the first panic, if the failure was a panic.
    pub fn panic_message(&self) -> Option<&str> {
        self.0.finding.panics.first().map(Panic::message)
    }

    /// Returns the first panic, to inspect its payload or to resume it.
    pub fn into_panic(self) -> Option<Panic> {
        self.0.finding.panics.into_iter().next()
    }

    /// Returns the statistics of the failing run.
    pub fn report(&self) -> &Report {
        &self.0.report
    }

    /// Returns the shortest schedule that was found to fail in the same way. Only an exploration
    /// looks for it, because it can run the scenario again.
    pub fn replay(&self) -> Option<&Replay> {
        self.0.shortest.as_ref().map(|shortest| &shortest.replay)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.print(f)
    }
}
