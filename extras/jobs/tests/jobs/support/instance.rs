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
use mtaio_test::{Hooked, Hooks};

use super::proxy::{Call, Hook};

/// A simulated process. As a [`Runtime`], it polls no task while it is frozen.
pub(crate) type Instance = Hooked<Host, Outages>;

#[derive(Clone)]
pub(crate) struct Outages {
    pub(crate) sim: Sim,
    host: Host,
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

impl Outages {
    pub(crate) fn wrap(sim: &Sim, host: Host) -> Instance {
        Hooked {
            rt: host.clone(),
            hooks: Self {
                sim: sim.clone(),
                host,
                frozen: Until::default(),
                cut_off: Until::default(),
            },
        }
    }

    pub(crate) fn crash(&self) -> Instance {
        Self::wrap(&self.sim, self.host.restart())
    }

    /// Freezes the process in the middle of a poll, for `time`. The poll then continues with `rest`.
    pub(crate) async fn freeze(&self, time: Duration, rest: impl FnOnce() + Send + 'static) {
        let end = self.sim.now() + time;
        self.frozen.set(end);
        let sim = self.sim.clone();
        self.sim
            .spawn(async move {
                sim.sleep_until(end).await;
                rest();
            })
            .detach();
        // Like the process's other tasks, this one resumes when the freeze ends.
        self.sim.sleep_until(end).await;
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
