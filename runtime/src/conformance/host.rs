use std::fmt;

use crate::{DynRuntime, Runtime};

/// Starts, drives and shuts down the runtime under test. The author of an adapter implements it.
/// [`Suite`](super::Suite) calls [`run`](Self::run) once for each check.
pub trait Host: Send + Sync + 'static {
    /// The runtime handle under test.
    type Runtime: Runtime;

    /// Starts a runtime, runs `body` with a handle to it, and shuts the runtime down. All its tasks must have been
    /// dropped when this returns.
    ///
    /// The future returned by `body` may be polled by the runtime or by the calling thread. If this method panics, the
    /// check fails with the panic's message.
    fn run<F>(&self, body: impl FnOnce(Self::Runtime) -> F + Send + 'static) -> F::Output
    where
        F: Future<Output: Send + 'static> + Send + 'static;

    /// Returns why the runtime lacks a capability, or `None` if it is supported. Default: `None`.
    ///
    /// Checks that need a missing capability don't run. The report lists them with this reason.
    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        let _ = capability;
        None
    }
}

/// A capability that some checks need and some runtimes lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Capability {
    /// [`Host::run`] shuts the runtime down. A runtime that lives as long as the process lacks
    /// this.
    Shutdown,
    /// Threads outside the runtime may call its handle. A system without threads lacks this.
    ForeignCalls,
    /// Threads outside the runtime may block on its tasks and timers. A simulation lacks this, because it ends when
    /// none of its own tasks can run.
    ForeignWaits,
    /// Blocking functions run in parallel with tasks. A runtime with a single thread lacks this.
    ParallelJobs,
    /// A panic in a future given to [`spawn_detached`](Runtime::spawn_detached) ends that future
    /// and nothing else. A simulation lacks this, because it reports the panic as a failure.
    ContainedPanics,
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shutdown => "a runtime that is shut down",
            Self::ForeignCalls => "calls from threads outside of the runtime",
            Self::ForeignWaits => "threads outside of the runtime that wait for it",
            Self::ParallelJobs => "blocking jobs beside the tasks",
            Self::ContainedPanics => "detached futures that may panic",
        })
    }
}

/// Wraps another host, to run the checks on its runtime through [`DynRuntime`].
#[derive(Clone, Copy, Debug)]
pub struct Erased<H>(pub H);

impl<H: Host> Host for Erased<H> {
    type Runtime = DynRuntime;

    fn run<F>(&self, body: impl FnOnce(DynRuntime) -> F + Send + 'static) -> F::Output
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.0.run(|rt| body(DynRuntime::new(&rt)))
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        self.0.lacks(capability)
    }
}
