//! Counts the timers of a runtime.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::SystemTime;

use mtaio_runtime::{Instant, Runtime, Sleep, TaskName};

use super::{Alive, Census};

/// A runtime that counts its timers.
#[derive(Clone)]
pub struct TimerCounter<R> {
    rt: R,
    timers: Census,
    times_set: Arc<AtomicUsize>,
}

impl<R: Runtime> TimerCounter<R> {
    pub fn new(rt: &R) -> Self {
        Self { rt: rt.clone(), timers: Census::default(), times_set: Arc::default() }
    }

    /// The number of timers that exist now.
    pub fn live(&self) -> usize {
        self.timers.now()
    }

    /// The highest number of timers that have existed at the same time.
    pub fn peak(&self) -> usize {
        self.timers.most()
    }

    /// How often a timer was created or reset.
    pub fn times_set(&self) -> usize {
        self.times_set.load(Ordering::SeqCst)
    }
}

impl<R: Runtime> Runtime for TimerCounter<R> {
    type Sleep = CountedSleep<R::Sleep>;

    fn now(&self) -> Instant {
        self.rt.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.rt.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.rt.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.rt.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Self::Sleep {
        self.times_set.fetch_add(1, Ordering::SeqCst);
        CountedSleep {
            sleep: Box::pin(self.rt.sleep_until(deadline)),
            times_set: Arc::clone(&self.times_set),
            _alive: self.timers.enter(),
        }
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.rt.spawn_blocking(job);
    }
}

/// The timer of a [`TimerCounter`].
pub struct CountedSleep<S> {
    sleep: Pin<Box<S>>,
    times_set: Arc<AtomicUsize>,
    _alive: Alive,
}

impl<S: Sleep> Future for CountedSleep<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.sleep.as_mut().poll(cx)
    }
}

impl<S: Sleep> Sleep for CountedSleep<S> {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.times_set.fetch_add(1, Ordering::SeqCst);
        self.sleep.as_mut().reset(deadline);
    }
}
