//! A runtime for work that blocks its thread.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use mtaio::{Instant, Runtime};
use mtaio_runtime::{Sleep, TaskName};
use mtaio_sim::Sim;
use mtaio_test::ms;

/// The simulator with a clock that can advance during a poll, which wakes nobody.
#[derive(Clone)]
pub struct Stalling {
    sim: Sim,
    stalled_ms: Arc<AtomicU64>,
}

impl Stalling {
    pub fn new(sim: Sim) -> Self {
        Self { sim, stalled_ms: Arc::default() }
    }

    pub fn stall(&self, millis: u64) {
        self.stalled_ms.fetch_add(millis, Ordering::SeqCst);
    }

    fn stalled(&self) -> Duration {
        ms(self.stalled_ms.load(Ordering::SeqCst))
    }
}

impl Runtime for Stalling {
    type Sleep = Timer;

    fn now(&self) -> Instant {
        self.sim.now() + self.stalled()
    }

    fn wall_clock(&self) -> SystemTime {
        self.sim.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.sim.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.sim.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Timer {
        let sleep = Box::pin(self.sim.sleep_until(deadline.saturating_sub(self.stalled())));
        Timer { rt: self.clone(), deadline, sleep }
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.sim.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.sim.spawn_blocking(job);
    }
}

/// Compares the clock with its deadline on every poll.
pub struct Timer {
    rt: Stalling,
    deadline: Instant,
    sleep: Pin<Box<dyn Sleep>>,
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.rt.now() >= self.deadline { Poll::Ready(()) } else { self.sleep.as_mut().poll(cx) }
    }
}

impl Sleep for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        *self = self.rt.sleep_until(deadline);
    }
}
