use std::thread;
use std::time::SystemTime;

use mtaio_runtime::{Instant, Runtime, TaskName};
use tokio::runtime::Handle;

use crate::{CurrentSleep, CurrentTokio};

/// Like [`CurrentTokio`], but panics outside a tokio runtime, as `tokio::spawn` does.
///
/// Use it as the default runtime of a library that was written for tokio. If a user of another
/// runtime forgets to pass that runtime, the program then panics with a clear message instead of
/// hanging.
///
/// # Panics
///
/// Spawning a task or a blocking function panics outside a tokio runtime. The first poll of a timer
/// also panics there, unless the timer was created inside a tokio runtime. A timer also panics in a
/// runtime without timers. The clocks work anywhere.
///
/// Dropping a busy component after its runtime has ended can cause the same panic, if the
/// component's cleanup needs a task.
///
/// # Examples
///
/// ```
/// # use mtaio_runtime as mtaio;
/// use mtaio::{DynRuntime, Runtime};
/// use mtaio_tokio::StrictTokio;
///
/// pub struct Pool {
///     rt: DynRuntime,
/// }
///
/// impl Pool {
///     pub fn new() -> Self {
///         Self::with_runtime(&StrictTokio)
///     }
///
///     pub fn with_runtime(rt: &impl Runtime) -> Self {
///         Self { rt: DynRuntime::new(rt) }
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct StrictTokio;

impl Runtime for StrictTokio {
    type Sleep = CurrentSleep;

    fn now(&self) -> Instant {
        CurrentTokio.now()
    }

    fn wall_clock(&self) -> SystemTime {
        CurrentTokio.wall_clock()
    }

    fn entropy(&self) -> u64 {
        CurrentTokio.entropy()
    }

    fn id_entropy(&self) -> u64 {
        CurrentTokio.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> CurrentSleep {
        CurrentSleep::strict(deadline, || missing_runtime("a timer"))
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        require_runtime("a task");
        CurrentTokio.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        require_runtime("a blocking function");
        CurrentTokio.spawn_blocking(job);
    }
}

fn require_runtime(user: &str) {
    if Handle::try_current().is_err_and(|error| error.is_missing_context()) {
        missing_runtime(user);
    }
}

fn missing_runtime(user: &str) {
    // Destructors spawn cleanup tasks, and a second panic would abort the process.
    if !thread::panicking() {
        panic!(
            "{user} needs a tokio runtime with timers enabled, but this thread has none: run this \
             code inside one, or pass your runtime, such as `mtaio_smol::Smol::global()`, to the \
             library that defaults to `StrictTokio`"
        );
    }
}
