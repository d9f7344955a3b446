//! The runtimes that tests use: each host builds, drives and shuts down one.

use std::cell::Cell;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use mtaio_runtime::{DynRuntime, Runtime};
use mtaio_sim::Explore;
use mtaio_smol::Smol;
use mtaio_tokio::Tokio;
use smol::{Executor, channel};
use tokio::runtime::Builder;

use super::{Hooked, Repeatable, watched};

/// Owns a runtime.
pub trait Host: 'static {
    /// The runtime's handle.
    type Rt: Runtime;

    /// Whether the runtime's clock is the machine's.
    const IS_REAL_TIME: bool = true;

    /// Builds a runtime, runs `body` on it, and shuts it down before it returns. Smol's global executor is
    /// never shut down.
    fn run<F: Future>(body: impl FnOnce(Self::Rt) -> F) -> F::Output;

    /// Tests a scenario: once with a time limit, or in a simulation once for each seed.
    fn check<F, S>(name: &'static str, _seeds: u64, scenario: S)
    where
        F: Future<Output = ()> + 'static,
        S: Fn(Self::Rt) -> F + Send + 'static,
    {
        watched(name, move || {
            IS_REAL_TIME.set(Self::IS_REAL_TIME);
            Self::run(scenario);
        });
    }
}

thread_local! {
    static IS_REAL_TIME: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread runs a scenario on the real clock, where a short timeout may fire on a busy
/// machine.
pub fn is_real_time() -> bool {
    IS_REAL_TIME.get()
}

/// A scenario whose type names only the runtime.
pub type Scenario<H> = fn(<H as Host>::Rt) -> Pin<Box<dyn Future<Output = ()>>>;

/// Tokio's current-thread scheduler.
#[derive(Debug)]
pub struct TokioCurrentThread;

impl Host for TokioCurrentThread {
    type Rt = Tokio;

    fn run<F: Future>(body: impl FnOnce(Tokio) -> F) -> F::Output {
        on_tokio(&mut Builder::new_current_thread(), body)
    }
}

/// Tokio's multi-thread scheduler, with two threads.
#[derive(Debug)]
pub struct TokioMultiThread;

impl Host for TokioMultiThread {
    type Rt = Tokio;

    fn run<F: Future>(body: impl FnOnce(Tokio) -> F) -> F::Output {
        on_tokio(Builder::new_multi_thread().worker_threads(2), body)
    }
}

/// Tokio's current-thread scheduler, with a paused clock that jumps to the next timer when all tasks are idle.
#[derive(Debug)]
pub struct TokioPaused;

impl Host for TokioPaused {
    type Rt = Hooked<Tokio, Repeatable>;

    const IS_REAL_TIME: bool = false;

    fn run<F: Future>(body: impl FnOnce(Self::Rt) -> F) -> F::Output {
        on_tokio(Builder::new_current_thread().start_paused(true), |rt| body(Repeatable::wrap(rt)))
    }
}

fn on_tokio<F: Future>(builder: &mut Builder, body: impl FnOnce(Tokio) -> F) -> F::Output {
    let runtime = builder.enable_time().build().expect("the runtime should start");
    let rt = Tokio::new(runtime.handle().clone()).expect("timers should be enabled");
    runtime.block_on(erased(body(rt)))
}

/// Erases a future's type, so that a runtime's scheduler isn't compiled again for each test.
fn erased<'a, F: Future + 'a>(future: F) -> Pin<Box<dyn Future<Output = F::Output> + 'a>> {
    Box::pin(future)
}

/// Smol's global executor.
#[derive(Debug)]
pub struct SmolGlobal;

impl Host for SmolGlobal {
    type Rt = Smol;

    fn run<F: Future>(body: impl FnOnce(Smol) -> F) -> F::Output {
        smol::block_on(erased(body(Smol::global())))
    }
}

/// A smol executor with two threads.
#[derive(Debug)]
pub struct SmolOwn;

impl Host for SmolOwn {
    type Rt = Smol;

    fn run<F: Future>(body: impl FnOnce(Smol) -> F) -> F::Output {
        let executor = Arc::new(Executor::new());
        let rt = Smol::new(&executor);
        let (running, stopped) = channel::bounded::<()>(1);
        thread::scope(|scope| {
            // Dropped even if the body panics, so that the threads stop and the scope ends.
            let _running = running;
            for _ in 0..2 {
                scope.spawn(|| smol::block_on(executor.run(stopped.recv())));
            }
            smol::block_on(body(rt))
        })
    }
}

/// The simulator.
#[derive(Debug)]
pub struct Sim;

impl Host for Sim {
    type Rt = mtaio_sim::Sim;

    const IS_REAL_TIME: bool = false;

    /// Runs one schedule. `body` may leave tasks behind and join threads.
    fn run<F: Future>(body: impl FnOnce(Self::Rt) -> F) -> F::Output {
        let run = Explore::new().allow_leaks().allow_foreign_wakes().run_seed(0, body);
        run.unwrap_or_else(|failure| panic!("{failure}"))
    }

    fn check<F, S>(_name: &'static str, seeds: u64, scenario: S)
    where
        F: Future<Output = ()> + 'static,
        S: Fn(Self::Rt) -> F + Send + 'static,
    {
        mtaio_sim::Sim::explore(Explore::new().seeds(super::first_seeds(seeds)), scenario);
    }
}

/// Another runtime behind [`DynRuntime`].
#[derive(Debug)]
pub struct Dyn<H>(PhantomData<H>);

impl<H: Host> Host for Dyn<H> {
    type Rt = DynRuntime;

    const IS_REAL_TIME: bool = H::IS_REAL_TIME;

    fn run<F: Future>(body: impl FnOnce(DynRuntime) -> F) -> F::Output {
        H::run(|rt| body(DynRuntime::new(&rt)))
    }

    fn check<F, S>(name: &'static str, seeds: u64, scenario: S)
    where
        F: Future<Output = ()> + 'static,
        S: Fn(DynRuntime) -> F + Send + 'static,
    {
        H::check(name, seeds, move |rt| scenario(DynRuntime::new(&rt)));
    }
}
