//! Helpers for the tests. Their state is per thread, and each simulation has its own thread.

use std::cell::RefCell;
use std::time::Duration;
use std::{panic, thread};

use futures::future::{FutureExt, LocalBoxFuture};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};

pub(crate) use crate::caller::Caller;
pub(crate) use crate::service::{Fault, Service};

pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_mins(1);

const SEEDS: u64 = 3;

thread_local! {
    static RUNTIME: RefCell<Option<Sim>> = const { RefCell::new(None) };
    static PRINTED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Runs a test in virtual time, with several seeds. It fails if the test hangs.
pub(crate) fn simulate(test: impl AsyncFn(Sim) + Sync) {
    with_each_seed(&|rt| test(rt).boxed_local());
}

fn with_each_seed<'a>(test: &(dyn Fn(Sim) -> LocalBoxFuture<'a, ()> + Sync)) {
    for seed in 0..SEEDS {
        let simulation = || {
            let result = Explore::new().max_time(120 * MINUTE).run_seed(seed, |rt| {
                RUNTIME.set(Some(rt.clone()));
                test(rt)
            });
            RUNTIME.take();
            result.unwrap_or_else(|failure| panic!("{failure}"));
        };
        let joined = thread::scope(|scope| scope.spawn(simulation).join());
        joined.unwrap_or_else(|panic| panic::resume_unwind(panic));
    }
}

/// The runtime, for a stand-in that isn't given one.
pub(crate) fn runtime() -> Sim {
    RUNTIME.with_borrow(Option::clone).expect("a simulation should be running")
}

/// The time since the start of the simulation.
pub(crate) fn elapsed() -> Duration {
    runtime().now() - Instant::ZERO
}

pub(crate) async fn sleep(time: Duration) {
    runtime().sleep(time).await;
}

pub(crate) async fn call(service: Service, argument: impl Into<u64>) -> anyhow::Result<()> {
    service.call_on(&runtime(), argument.into()).await
}

pub(crate) fn record(line: &str) {
    PRINTED.with_borrow_mut(|lines| lines.push(line.trim().to_owned()));
}

/// The lines so far that start with `prefix`, without it.
pub(crate) fn printed(prefix: &str) -> Vec<String> {
    PRINTED.with_borrow(|lines| {
        lines.iter().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned).collect()
    })
}
