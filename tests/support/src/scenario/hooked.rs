//! A runtime that forwards to another one, except where a test overrides it.

use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::SystemTime;

use mtaio_runtime::{Instant, Network, Runtime, TaskName};

/// The runtime `rt`, with each call passing through `hooks`. It keeps the timer type of `rt`.
///
/// It dereferences to `hooks`, so a test can control it through the methods of its own type.
#[derive(Clone)]
pub struct Hooked<R, H> {
    pub rt: R,
    pub hooks: H,
}

impl<R, H> Deref for Hooked<R, H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.hooks
    }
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

    fn id_entropy(&self) -> u64 {
        self.entropy()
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

impl<R: Network, H: Hooks> Network for Hooked<R, H> {
    type Stream = R::Stream;
    type Listener = R::Listener;

    async fn dial(&self, host: &str, port: u16) -> io::Result<R::Stream> {
        self.rt.dial(host, port).await
    }

    fn bind(&self, address: SocketAddr) -> io::Result<R::Listener> {
        self.rt.bind(address)
    }
}
