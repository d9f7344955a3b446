//! A runtime that forwards to another one, except where a test overrides it.

#![allow(unreachable_pub, reason = "shared by several test binaries")]

use std::time::SystemTime;

use mtaio_runtime::{Instant, Runtime, TaskName};

/// The runtime `rt`, with each call passing through `hooks`. It keeps the timer type of `rt`.
#[derive(Clone)]
pub struct Hooked<R, H> {
    pub rt: R,
    pub hooks: H,
}

/// The methods of [`Runtime`]. Each one forwards to `rt` by default.
pub trait Hooks: Clone + Send + Sync + 'static {
    fn now(&self, rt: &impl Runtime) -> Instant {
        rt.now()
    }

    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        rt.wall_clock()
    }

    fn entropy(&self, rt: &impl Runtime) -> u64 {
        rt.entropy()
    }

    fn sleep_until<R: Runtime>(&self, rt: &R, deadline: Instant) -> R::Sleep {
        rt.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        rt.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, rt: &impl Runtime, job: Box<dyn FnOnce() + Send>) {
        rt.spawn_blocking(job);
    }
}

impl<R: Runtime, H: Hooks> Runtime for Hooked<R, H> {
    type Sleep = R::Sleep;

    fn now(&self) -> Instant {
        self.hooks.now(&self.rt)
    }

    fn wall_clock(&self) -> SystemTime {
        self.hooks.wall_clock(&self.rt)
    }

    fn entropy(&self) -> u64 {
        self.hooks.entropy(&self.rt)
    }

    fn sleep_until(&self, deadline: Instant) -> R::Sleep {
        self.hooks.sleep_until(&self.rt, deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.hooks.spawn_detached(&self.rt, name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.hooks.spawn_blocking(&self.rt, job);
    }
}
