//! Adapters with one fault each, and the check that finds it.
//!
//! Tasks are implemented in `mtaio-runtime`, so no adapter can break them. An adapter can still
//! wake the wrong task, poll at the wrong time, keep what it should drop, or show the wrong time.
//! Each fault here wraps a runtime that works. Most run in the simulator, where sleeps take no time
//! and a stuck task is reported as a deadlock immediately.

mod clocks;
mod end;
mod jobs;
mod panics;
mod sleeps;
mod subtle;
mod tasks;
mod wakers;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use mtaio_runtime::conformance::{Capability, Host, Suite, Verdict};
use mtaio_runtime::{DynRuntime, Instant, Runtime, Sleep, TaskName};
use mtaio_test::Host as _;

/// The time limit for checks that end by themselves.
const PATIENCE: Duration = Duration::from_secs(20);

type BoxFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type BoxSleep = Pin<Box<dyn Sleep>>;
type Job = Box<dyn FnOnce() + Send>;

/// A fault of an adapter. Each method behaves correctly unless it is overridden.
trait Fault: Send + Sync + 'static {
    fn now(&self, rt: &DynRuntime) -> Instant {
        rt.now()
    }

    fn wall_clock(&self, rt: &DynRuntime) -> SystemTime {
        rt.wall_clock()
    }

    fn entropy(&self, rt: &DynRuntime) -> u64 {
        rt.entropy()
    }

    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        rt.sleep_until(deadline)
    }

    fn spawn_detached(&self, rt: &DynRuntime, name: TaskName, future: BoxFuture) {
        rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, rt: &DynRuntime, job: Job) {
        rt.spawn_blocking(job);
    }

    /// Called once, on the thread that drives the runtime.
    fn begin(&self) {}

    /// The fault of a cloned handle, if clones don't share this one.
    fn twin(&self) -> Option<Arc<dyn Fault>> {
        None
    }
}

/// No fault at all.
struct Sound;

impl Fault for Sound {}

/// A working runtime with a fault in front of it.
struct Faulty {
    rt: DynRuntime,
    fault: Arc<dyn Fault>,
}

impl Faulty {
    fn new<R: Runtime>(rt: &R, fault: Arc<dyn Fault>) -> Self {
        fault.begin();
        Self { rt: DynRuntime::new(rt), fault }
    }
}

impl Clone for Faulty {
    fn clone(&self) -> Self {
        let fault = self.fault.twin().unwrap_or_else(|| Arc::clone(&self.fault));
        Self { rt: self.rt.clone(), fault }
    }
}

impl Runtime for Faulty {
    type Sleep = BoxSleep;

    fn now(&self) -> Instant {
        self.fault.now(&self.rt)
    }

    fn wall_clock(&self) -> SystemTime {
        self.fault.wall_clock(&self.rt)
    }

    fn entropy(&self) -> u64 {
        self.fault.entropy(&self.rt)
    }

    fn id_entropy(&self) -> u64 {
        self.entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxSleep {
        self.fault.sleep_until(&self.rt, deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.fault.spawn_detached(&self.rt, name, Box::pin(future));
    }

    fn spawn_blocking(&self, job: Job) {
        self.fault.spawn_blocking(&self.rt, job);
    }
}

/// Runs a fault in the simulator.
struct InSim(Arc<dyn Fault>);

impl Host for InSim {
    type Runtime = Faulty;

    fn run<F: Future>(&self, body: impl FnOnce(Faulty) -> F) -> F::Output {
        let fault = Arc::clone(&self.0);
        mtaio_test::Sim::run(|rt| body(Faulty::new(&rt, fault)))
    }

    fn lacks(&self, capability: Capability) -> Option<&'static str> {
        match capability {
            Capability::ForeignWaits | Capability::ParallelJobs | Capability::ContainedPanics => {
                Some("a simulation")
            }
            _ => None,
        }
    }
}

/// Runs a fault on tokio, for faults that the simulator reports in another way.
struct OnTokio(Arc<dyn Fault>);

impl Host for OnTokio {
    type Runtime = Faulty;

    fn run<F: Future>(&self, body: impl FnOnce(Faulty) -> F) -> F::Output {
        let fault = Arc::clone(&self.0);
        mtaio_test::TokioCurrentThread::run(|rt| body(Faulty::new(&rt, fault)))
    }
}

/// Asserts that the check `name` fails, with `complaint` in its reason.
#[track_caller]
fn fails<H: Host>(host: H, name: &str, complaint: &str, patience: Duration) {
    let report = Suite::new().only(name).patience(patience).run(host);
    match report.verdict(name) {
        Some(Verdict::Failed(reason)) => {
            assert!(reason.contains(complaint), "{name} failed for another reason: {reason}");
        }
        other => panic!("{name} did not find the fault: {other:?}"),
    }
}

/// Like [`fails`], in the simulator.
#[track_caller]
fn found(fault: impl Fault, name: &str, complaint: &str) {
    fails(InSim(Arc::new(fault)), name, complaint, PATIENCE);
}

/// Like [`fails`], on tokio.
#[track_caller]
fn found_on_tokio(fault: impl Fault, name: &str, complaint: &str) {
    fails(OnTokio(Arc::new(fault)), name, complaint, PATIENCE);
}

/// Like [`fails`], on tokio, for a check that hangs. The short time limit ends it before the
/// check's own timeout does.
#[track_caller]
fn stuck_on_tokio(fault: impl Fault, name: &str) {
    fails(OnTokio(Arc::new(fault)), name, "it hangs", Duration::from_millis(300));
}

/// Like [`found`], with a suite that runs inside the runtime.
#[track_caller]
fn found_inside(fault: impl Fault, name: &'static str, complaint: &str) {
    let report = mtaio_test::Sim::run(|rt| async move {
        let rt = Faulty::new(&rt, Arc::new(fault));
        Suite::new().only(name).run_on(&rt, |_| None).await
    });
    match report.verdict(name) {
        Some(Verdict::Failed(reason)) => assert!(reason.contains(complaint), "{name}: {reason}"),
        other => panic!("{name} did not find the fault: {other:?}"),
    }
}

/// Has no timers.
struct PanicsAtSleeps;

impl Fault for PanicsAtSleeps {
    fn sleep_until(&self, rt: &DynRuntime, deadline: Instant) -> BoxSleep {
        assert!(deadline - rt.now() > Duration::from_secs(9), "there are no timers");
        rt.sleep_until(deadline)
    }
}

#[test]
fn a_panic_inside_the_runtime_fails_its_check() {
    found_inside(PanicsAtSleeps, "sleep_is_never_early", "it panicked: there are no timers");
}

#[test]
fn all_checks_pass_without_a_fault() {
    Suite::new().verify(InSim(Arc::new(Sound)));
    Suite::new().verify(OnTokio(Arc::new(Sound)));
}

type PollSleep = dyn FnMut(&mut BoxSleep, &mut Context<'_>) -> Poll<()> + Send;
type ResetSleep = dyn FnMut(&mut BoxSleep, Instant) + Send;

/// A sleep with replaced `poll` and `reset`.
struct CustomSleep {
    sleep: BoxSleep,
    poll: Box<PollSleep>,
    reset: Box<ResetSleep>,
}

impl CustomSleep {
    fn new(sleep: BoxSleep) -> Self {
        Self {
            sleep,
            poll: Box::new(|sleep, cx| sleep.as_mut().poll(cx)),
            reset: Box::new(|sleep, deadline| sleep.as_mut().reset(deadline)),
        }
    }

    fn polled(
        mut self,
        poll: impl FnMut(&mut BoxSleep, &mut Context<'_>) -> Poll<()> + Send + 'static,
    ) -> Self {
        self.poll = Box::new(poll);
        self
    }

    fn resets(mut self, reset: impl FnMut(&mut BoxSleep, Instant) + Send + 'static) -> Self {
        self.reset = Box::new(reset);
        self
    }

    fn boxed(self) -> BoxSleep {
        Box::pin(self)
    }
}

impl Sleep for CustomSleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        let this = &mut *self;
        (this.reset)(&mut this.sleep, deadline);
    }
}

impl Future for CustomSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        (this.poll)(&mut this.sleep, cx)
    }
}
