//! Callers that leave before their call ends, and a dependency whose hang or connect outlasts them.

use std::future::pending;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};

/// A steady stream of callers. Like a client that disconnects, each one drops its call when its
/// patience ends, without a deadline that the component could read.
#[derive(Clone, Copy, Debug)]
pub struct Callers {
    /// The time between two arrivals, whether or not earlier calls have ended.
    pub every: Duration,
    pub leave_after: Duration,
    /// How long callers keep arriving.
    pub during: Duration,
}

impl Callers {
    /// Returns a connect that takes 30% longer than these callers wait, and never hangs. Await a
    /// [`call`](Dependency::call) in the client's connector.
    pub fn slow_connect(self, rt: &impl Runtime) -> Dependency {
        Dependency::new(rt, self.leave_after * 13 / 10, Duration::ZERO..Duration::ZERO)
    }

    /// Makes the calls, numbered from 0, and returns when the last has ended or been dropped.
    pub async fn run<T, E>(
        self,
        rt: &impl Runtime,
        call: impl AsyncFn(u64) -> Result<T, E>,
    ) -> Visits {
        let call = |number| call(number).map(|result| result.is_ok()).boxed_local();
        self.run_boxed(&DynRuntime::new(rt), &call).await
    }

    async fn run_boxed<'a>(
        self,
        rt: &DynRuntime,
        call: &dyn Fn(u64) -> LocalBoxFuture<'a, bool>,
    ) -> Visits {
        let start = rt.now();
        let visit = async |number: u32| {
            let arrival = self.every * number;
            rt.sleep_until(start + arrival).await;

            let patience = Box::pin(rt.sleep(self.leave_after));
            let outcome = match select(call(number.into()), patience).await {
                Either::Left((true, _)) => Outcome::Served,
                Either::Left((false, _)) => Outcome::Failed,
                Either::Right(_) => Outcome::Left,
            };
            (arrival, outcome)
        };

        let numbers = (0..).take_while(|&number| self.every * number < self.during);
        Visits(numbers.map(visit).collect::<FuturesUnordered<_>>().collect().await)
    }
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    Served,
    Failed,
    Left,
}

/// The outcome for each of the [`Callers`].
#[derive(Debug)]
pub struct Visits(Vec<(Duration, Outcome)>);

impl Visits {
    /// Counts the callers that arrived in `period`, which is measured from the first arrival.
    ///
    /// Panics if there are none, since any assertion about them would hold.
    #[track_caller]
    pub fn arrived(&self, period: impl RangeBounds<Duration>) -> Tally {
        let mut tally = Tally::default();
        for (_, outcome) in self.0.iter().filter(|(arrival, _)| period.contains(arrival)) {
            match outcome {
                Outcome::Served => tally.served += 1,
                Outcome::Failed => tally.failed += 1,
                Outcome::Left => tally.left += 1,
            }
        }

        assert_ne!(tally.total(), 0, "some caller should have arrived in that period");
        tally
    }

    /// Asserts that every caller that arrived in `period` was served.
    #[track_caller]
    pub fn assert_served(&self, period: impl RangeBounds<Duration>) {
        let tally = self.arrived(period);
        assert_eq!(tally.served, tally.total(), "every caller should be served: {tally:?}");
    }
}

/// The number of callers with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub served: usize,
    pub failed: usize,
    /// Those that dropped their call.
    pub left: usize,
}

impl Tally {
    pub fn total(self) -> usize {
        self.served + self.failed + self.left
    }
}

/// A dependency with a hang that ends. A call that starts during the hang never returns, like a
/// request on a dead connection.
#[derive(Clone)]
pub struct Dependency {
    rt: DynRuntime,
    latency: Duration,
    hang: Range<Instant>,
    calls: Arc<AtomicUsize>,
}

impl Dependency {
    /// `hang` is measured from now.
    pub fn new(rt: &impl Runtime, latency: Duration, hang: Range<Duration>) -> Self {
        let now = rt.now();
        let hang = now + hang.start..now + hang.end;
        Self { rt: DynRuntime::new(rt), latency, hang, calls: Arc::default() }
    }

    /// Makes a call, which starts when it is first polled. It never fails.
    pub fn call(&self) -> impl Future<Output = std::io::Result<()>> + Send + use<> {
        let Self { rt, latency, hang, calls } = self.clone();
        async move {
            calls.fetch_add(1, Ordering::Relaxed);
            if hang.contains(&rt.now()) {
                pending::<()>().await;
            }
            rt.sleep(latency).await;
            Ok(())
        }
    }

    /// How many calls have started.
    pub fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }
}
