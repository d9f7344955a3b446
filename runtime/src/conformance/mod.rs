//! A test suite for runtime adapters: it checks everything that [`Runtime`]
//! guarantees.
//!
//! The signatures of [`Runtime`] don't show most of what an adapter can get wrong:
//! a timer that wakes the wrong task, a clock that lags behind the timers, a future that survives
//! its runtime. The [`Suite`] checks for such faults, one [`Check`] at a time.
//!
//! To run it, implement [`Host`], which starts a runtime and shuts it down, and call
//! [`Suite::verify`] in a test. No test harness and no other runtime is needed. The adapters for
//! tokio and smol and the simulator pass the same suite.
//!
//! The checks cover the adapter and the tasks that this crate builds on it.
//!
//! # Examples
//!
//! A runtime that lives as long as the process can't be shut down. Its host declares that with
//! [`Host::lacks`], and the report lists the checks that don't apply.
//!
//! ```no_run
//! use mtaio_runtime::conformance::{Capability, Host, Suite};
//! # use mtaio_runtime::DynRuntime as MyRuntime;
//! # fn my_block_on<F: Future>(_: impl FnOnce(MyRuntime) -> F) -> F::Output { unimplemented!() }
//!
//! struct MyHost;
//!
//! impl Host for MyHost {
//!     type Runtime = MyRuntime;
//!
//!     fn run<F: Future>(&self, body: impl FnOnce(MyRuntime) -> F) -> F::Output {
//!         my_block_on(body)
//!     }
//!
//!     fn lacks(&self, capability: Capability) -> Option<&'static str> {
//!         (capability == Capability::Shutdown).then_some("its threads never end")
//!     }
//! }
//!
//! // In a test: panics with a list of the failed checks and their reasons.
//! Suite::new().verify(MyHost);
//!
//! // Or get the report of some checks as a value.
//! let report = Suite::new().only("sleep_").run(MyHost);
//! for (check, reason) in report.failed() {
//!     println!("{}: {reason}", check.name());
//! }
//! ```
//!
//! # Inside a runtime
//!
//! A runtime that can't block its thread, such as a browser's, has no [`Host`]. It runs the suite in one of its own
//! tasks, without the checks that start a runtime or shut it down:
//!
//! ```
//! use mtaio_runtime::conformance::{Capability, Suite};
//! # use mtaio_runtime::Runtime;
//!
//! async fn it_conforms<R: Runtime>(rt: R) {
//!     let lacks = |capability| match capability {
//!         Capability::ParallelJobs => Some("it has one thread"),
//!         Capability::ForeignCalls | Capability::ForeignWaits => Some("there are no threads"),
//!         _ => None,
//!     };
//!     let report = Suite::new().run_on(&rt, lacks).await;
//!     assert!(report.conforms(), "{report}");
//! }
//! ```
//!
//! # Groups of checks
//!
//! [`checks`] lists all checks with what they require.
//!
//! | names start with | what they check |
//! | --- | --- |
//! | `spawn_` | tasks run to completion, even if they were spawned in tasks, in destructors or on threads outside the runtime |
//! | `wakers_` | a woken task is polled again, whichever thread wakes it; a future can move between tasks and threads |
//! | `clock_` | the clock is monotonic, the same for all handles and threads, and the one that the timers use |
//! | `sleep_` | sleeps never end early, end soon after their deadline and in order; the last waker is woken |
//! | `reset_` | the deadline of a sleep can be moved, any number of times |
//! | `cancel_` | dropping a task cancels it, `detach` lets it run, `abort` returns after its future was dropped |
//! | `panic_` | a panic ends its own task, is reported, and affects nothing else |
//! | `blocking_` | blocking functions run alongside tasks, and not inside the call |
//! | `context_` | a task inherits the context of the code that spawned it; `spawn_detached` passes none on |
//! | `entropy_` | random bits don't repeat |
//! | `gone_` | after shutdown, old futures have been dropped, new ones are rejected, and sleeps stay pending |
//!
//! # Networks
//!
//! An adapter that implements `Network` also calls `Suite::verify_network` with the same host. Its checks are
//! named `net_*`, and need the `net` feature.
//!
//! The network checks skip IPv6 and `AddrNotAvailable`, because those depend on the machine's
//! configuration. They also don't check that a cancelled `dial` closes its connection.
//!
//! # Duration
//!
//! The whole suite takes two or three seconds on a real runtime. Checks sleep for milliseconds but tolerate delays of
//! seconds, so they don't fail on a busy machine. A check that hangs fails after the suite's [time
//! limit](Suite::patience).
//!
//! Some checks panic on purpose to see whether the adapter contains the panic. The panic hook
//! prints these panics.

mod check;
mod checks;
mod helpers;
mod host;
mod report;
mod suite;

use std::convert::Infallible;
use std::marker::PhantomData;

pub use self::check::Check;
pub use self::host::{Capability, Erased, Host};
pub use self::report::{Report, Verdict};
pub use self::suite::Suite;
use crate::Runtime;

/// All checks of the suite, in the order they run.
///
/// # Examples
///
/// ```
/// use mtaio_runtime::conformance::checks;
///
/// for check in checks().filter(|check| check.name().starts_with("sleep_")) {
///     println!("{check}");
/// }
/// assert!(checks().count() > 40);
/// ```
pub fn checks() -> impl Iterator<Item = Check> {
    checks::all()
}

/// The checks of [`Suite::run_network`], in the order in which they run. Requires the `net` feature.
#[cfg(feature = "net")]
pub fn network_checks() -> impl Iterator<Item = Check> {
    checks::network()
}

/// An uninhabited host, for the checks that don't need one.
struct Nobody<R>(Infallible, PhantomData<fn() -> R>);

impl<R: Runtime> Host for Nobody<R> {
    type Runtime = R;

    fn run<F>(&self, _: impl FnOnce(R) -> F + Send + 'static) -> F::Output
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        match self.0 {}
    }
}
