//! A simulated process that freezes for good at a chosen await.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::SystemTime;

use mtaio::CancellationToken;
use mtaio_runtime::{Instant, Runtime, TaskName};
use mtaio_sim::SimSleep;
use mtaio_sim::net::Host;

/// A runtime that counts the polls of its tasks. From the poll with the number `crash_at` on, it polls nothing.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) host: Host,
    pub(super) polls: Arc<AtomicU64>,
    pub(super) crashed: CancellationToken,
    crash_at: Option<u64>,
}

impl Process {
    pub(super) fn new(host: Host, crash_at: Option<u64>) -> Self {
        Self { host, polls: Arc::default(), crashed: CancellationToken::new(), crash_at }
    }

    fn may_poll(&self) -> bool {
        if Some(self.polls.fetch_add(1, Ordering::Relaxed)) == self.crash_at {
            self.crashed.cancel();
        }
        !self.crashed.is_cancelled()
    }
}

impl Runtime for Process {
    type Sleep = SimSleep;

    fn now(&self) -> Instant {
        self.host.now()
    }

    fn wall_clock(&self) -> SystemTime {
        self.host.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.host.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.host.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> SimSleep {
        self.host.sleep_until(deadline)
    }

    fn spawn_detached<F>(&self, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let process = self.clone();
        self.host.spawn_detached(name, async move {
            let mut future = pin!(future);
            poll_fn(|cx| if process.may_poll() { future.as_mut().poll(cx) } else { Poll::Pending })
                .await;
        });
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.host.spawn_blocking(job);
    }
}
