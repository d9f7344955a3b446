//! Instances of a service that share a store: they crash, freeze, and lose the connection to the store.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::ready;
use std::time::Duration;

use mtaio_jobs::store::{QueueInfo, StoreError, StoreFuture};
use mtaio_runtime::{Instant, Runtime, RuntimeExt, TaskName};
use mtaio_sim::net::Host;
use mtaio_sim::{Sim, SimSleep};

use super::proxy::{Call, Hook};
use crate::common::{Hooked, Hooks};

/// A simulated process. As a [`Runtime`], it polls no task while it is frozen.
pub(crate) type Instance = Hooked<Host, Outages>;

#[derive(Clone)]
pub(crate) struct Outages {
    pub(crate) sim: Sim,
    frozen: Until,
    pub(crate) cut_off: Until,
}

/// The end of a fault, in nanoseconds.
#[derive(Clone, Default)]
pub(crate) struct Until(Arc<AtomicU64>);

impl Until {
    pub(crate) fn set(&self, end: Instant) {
        self.0.store(end.as_nanos(), Ordering::SeqCst);
    }

    fn end(&self) -> Instant {
        Instant::from_nanos(self.0.load(Ordering::SeqCst))
    }
}

impl Instance {
    pub(crate) fn new(sim: &Sim, host: Host) -> Self {
        Self {
            rt: host,
            hooks: Outages {
                sim: sim.clone(),
                frozen: Until::default(),
                cut_off: Until::default(),
            },
        }
    }

    pub(crate) fn crash(&self) -> Self {
        Self::new(&self.hooks.sim, self.rt.restart())
    }

    /// Freezes the process in the middle of a poll, for `time`. The poll then continues with `rest`.
    pub(crate) async fn freeze(&self, time: Duration, rest: impl FnOnce() + Send + 'static) {
        let end = self.hooks.sim.now() + time;
        self.hooks.frozen.set(end);
        let sim = self.hooks.sim.clone();
        self.hooks
            .sim
            .spawn(async move {
                sim.sleep_until(end).await;
                rest();
            })
            .detach();
        // Like the process's other tasks, this one resumes when the freeze ends.
        self.hooks.sim.sleep_until(end).await;
    }
}

impl Hooks for Outages {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sim, frozen) = (self.sim.clone(), self.frozen.clone());
        let (mut future, mut timer) = (Box::pin(future), None::<SimSleep>);
        let task = poll_fn(move |cx| {
            while sim.now() < frozen.end() {
                let sleep = timer.get_or_insert_with(|| sim.sleep_until(frozen.end()));
                ready!(Pin::new(sleep).poll(cx));
                timer = None;
            }
            future.as_mut().poll(cx)
        });
        rt.spawn_detached(name, task);
    }
}

/// The instance's connection to the store. While it is cut off, calls time out, whether or not they reached the store.
impl Hook for Instance {
    fn around<'a, T: Send + 'a>(
        &'a self,
        _: Call,
        _: &'a QueueInfo,
        next: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let Outages { sim, cut_off, .. } = &self.hooks;
            let is_cut_off = || sim.now() < cut_off.end();
            let reaches = !is_cut_off() || sim.entropy() % 2 == 0;
            let result = if reaches { Some(next.await) } else { None };
            if is_cut_off() {
                sim.sleep(Duration::from_millis(200)).await;
                return Err(StoreError::unavailable("cut off"));
            }
            result.unwrap_or_else(|| Err(StoreError::unavailable("cut off")))
        })
    }
}
