//! A process that can be frozen, as by `kill -STOP` or while its virtual machine is moved.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::SystemTime;

use mtaio::Instant;
use mtaio_runtime::{Runtime, TaskName};
use mtaio_sim::SimSleep;
use mtaio_sim::net::Host;

/// The runtime of a process on a simulated host. While it is frozen, none of its tasks runs, and time goes on.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) host: Host,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_frozen: bool,
    stopped: Vec<Waker>,
}

impl Process {
    pub(crate) fn new(host: Host) -> Self {
        Self { host, state: Arc::default() }
    }

    pub(crate) fn freeze(&self) {
        self.state.lock().unwrap().is_frozen = true;
    }

    pub(crate) fn thaw(&self) {
        let mut state = self.state.lock().unwrap();
        state.is_frozen = false;
        let stopped = std::mem::take(&mut state.stopped);
        drop(state);
        stopped.into_iter().for_each(Waker::wake);
    }

    fn poll_thawed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock().unwrap();
        if state.is_frozen {
            state.stopped.push(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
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
            std::future::poll_fn(|cx| match process.poll_thawed(cx) {
                Poll::Ready(()) => Pin::new(&mut future).poll(cx),
                Poll::Pending => Poll::Pending,
            })
            .await;
        });
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.host.spawn_blocking(job);
    }
}
