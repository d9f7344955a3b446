//! A test suite for [stores](crate::store::JobStore). It has two parts:
//!
//! - **Rules**: one scenario for each requirement of the trait, including concurrent callers and unusual content.
//! - **Random calls**, whose results are compared with a model, while the store crashes and the wall clock jumps.
//!
//! Both parts work in the simulator and against a real server. In real time they take a few
//! seconds, and a slow machine only makes them check less.
//!
//! ```
//! use mtaio_jobs::MemoryStore;
//! use mtaio_jobs::conformance::Suite;
//! use mtaio_sim::{Explore, Sim};
//!
//! Sim::run(0, |rt| async move { Suite::new(&rt).check_rules(MemoryStore::new()).await });
//!
//! Sim::explore(Explore::new().seeds(0..20), |rt| async move {
//!     let store = MemoryStore::new();
//!     Suite::new(&rt).check_random(async || {
//!         store.crash();
//!         store.clone()
//!     }).await;
//! });
//! ```

mod clock;
mod model;
mod random;
mod rules;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime};

use crate::store::{GroupLimits, JobStore, QueueInfo};

/// A lease or a delay that doesn't end during a test.
const HOUR: Duration = Duration::from_hours(1);

/// How much a store may round a time, in either direction.
const ROUNDING: Duration = Duration::from_millis(2);

/// The settings for testing a store.
///
/// Each test creates queues with random names, and leaves them in the store.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::Runtime;
/// use mtaio_jobs::conformance::Suite;
/// use mtaio_jobs::store::JobStore;
///
/// /// Panics if the store breaks a rule. A distant server needs a longer lease and delay.
/// async fn check_remote(rt: &impl Runtime, store: impl JobStore) {
///     let suite = Suite::new(rt).times(Duration::from_secs(5), Duration::from_secs(1));
///     suite.check_rules(store).await;
/// }
/// ```
#[must_use = "nothing is tested before `check` is awaited"]
pub struct Suite {
    rt: DynRuntime,
    steps: u32,
    lease: Duration,
    delay: Duration,
}

impl Suite {
    /// Creates a suite with 100 random steps. Random numbers come from the runtime, so a simulation reproduces them.
    pub fn new<R: Runtime>(rt: &R) -> Self {
        let rt = DynRuntime::new(rt);
        Self { rt, steps: 100, lease: Duration::from_secs(1), delay: Duration::from_millis(100) }
    }

    /// Sets the number of random steps. Default: 100.
    pub const fn steps(mut self, steps: u32) -> Self {
        self.steps = steps;
        self
    }

    /// Sets the job lease and the delay of delayed jobs. A test waits for each several times. Both should be much longer
    /// than a store call takes, or some checks are skipped. Default: 1 s and 100 ms.
    pub const fn times(mut self, lease: Duration, delay: Duration) -> Self {
        self.lease = lease;
        self.delay = delay;
        self
    }

    /// Tests a store with [`check_rules`](Self::check_rules) and [`check_random`](Self::check_random). With many seeds, call
    /// those instead, since the rules need only a few.
    ///
    /// # Panics
    ///
    /// If the store violates a requirement of [`JobStore`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the test.
    pub async fn check<S: JobStore>(self, mut open: impl AsyncFnMut() -> S) {
        let store: Arc<dyn JobStore> = Arc::new(open().await);
        rules::check(&self, &store).await;
        random::check(&self, store, open).await;
    }

    /// Tests each requirement of [`JobStore`] with a scenario of its own. The scenarios run concurrently, and some spawn
    /// tasks, so use a runtime with several threads or the simulator.
    ///
    /// # Panics
    ///
    /// If the store violates a requirement.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the test.
    pub async fn check_rules(self, store: impl JobStore) {
        let store: Arc<dyn JobStore> = Arc::new(store);
        rules::check(&self, &store).await;
    }

    /// Makes random calls, and compares their results with a model. `open` is called at the start and many times after
    /// that. Each call must crash the previously opened store, losing any unsynced data, and reopen it.
    ///
    /// # Panics
    ///
    /// If the store violates a requirement of [`JobStore`]. The message lists the calls that led to the violation.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the test.
    pub async fn check_random<S: JobStore>(self, mut open: impl AsyncFnMut() -> S) {
        let store = Arc::new(open().await);
        random::check(&self, store, open).await;
    }

    /// The settings of a new queue, with limits and times that a test doesn't reach.
    fn queue(&self, name: &str, rt: DynRuntime) -> QueueInfo {
        let name = format!("{name} {:x}", self.rt.entropy());
        let group_limits = GroupLimits { max_priority_wait: 24 * HOUR, ..GroupLimits::default() };
        QueueInfo { lease: HOUR, group_limits, ..QueueInfo::new(name, rt) }
    }
}

impl fmt::Debug for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Suite").field("steps", &self.steps).finish_non_exhaustive()
    }
}
