use mtaio_runtime::TaskName;

/// Cancels a task at each of its awaits, to find state that cancellation leaves broken.
///
/// # Examples
///
/// ```
/// # use mtaio_runtime as mtaio;
/// use mtaio::RuntimeExt;
/// use mtaio_sim::{Cancel, Explore, Sim};
///
/// let explore = Explore::new().seeds(0..10).cancel(Cancel::AtEveryAwait("worker"));
/// Sim::explore(explore, |rt| async move {
///     let worker = rt.spawn_named("worker", {
///         let rt = rt.clone();
///         async move {
///             rt.yield_now().await;
///             42
///         }
///     });
///     // A worker that is dropped before its end returns an error.
///     if let Ok(answer) = worker.await {
///         assert_eq!(answer, 42);
///     }
/// });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "cancel safety")]
#[doc(alias = "fault injection")]
#[non_exhaustive]
pub enum Cancel {
    /// Drops the task with this name (see `spawn_named`) at a different point in each run: before its first poll, after
    /// that poll, after the next wakeup, after the next poll, and so on up to its end. The last run lets it finish. For
    /// each seed, this takes about two runs per poll of the task.
    ///
    /// If several tasks share the name, each run drops one of them, until every point of every task has been tried.
    /// Code that awaits the dropped task gets [`JoinError::RuntimeGone`](mtaio_runtime::JoinError::RuntimeGone).
    ///
    /// The name `job` also selects the attempts of every job queue, which reports call
    /// ``job of `QUEUE` ``.
    ///
    /// An exploration panics if no task with this name is ever polled, because it would test
    /// nothing.
    AtEveryAwait(&'static str),
}

impl Cancel {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::AtEveryAwait(name) => name,
        }
    }
}

/// The point in one run at which the task is dropped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CancelPlan {
    name: &'static str,
    /// The zero-based index of the cancellation point. A replay ignores it.
    pub(crate) at: u64,
    /// The number of cancellation points passed so far.
    pub(crate) passed: u64,
}

impl CancelPlan {
    pub(crate) const fn new(cancel: Cancel, at: u64) -> Self {
        Self { name: cancel.name(), at, passed: 0 }
    }

    pub(crate) fn applies_to(self, task: &TaskName) -> bool {
        let name = task.to_string();
        let is_job = || JOB_TASKS.iter().any(|prefix| name.starts_with(prefix));
        name == self.name || (self.name == "job" && is_job())
    }
}

/// The prefixes of the task names that `job` selects.
const JOB_TASKS: [&str; 2] = ["job of `", "cancel hook of `"];
