//! A process that can be frozen, as by `kill -STOP` or while its virtual machine is moved.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use mtaio_runtime::{Runtime, TaskName};
use mtaio_sim::net::Host;
use mtaio_test::{Hooked, Hooks};

/// The runtime of a process on a simulated host. While it is frozen, none of its tasks runs, and time goes on.
pub(crate) type Process = Hooked<Host, Freezer>;

#[derive(Clone)]
pub(crate) struct Freezer {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_frozen: bool,
    stopped: Vec<Waker>,
}

impl Freezer {
    pub(crate) fn wrap(host: Host) -> Process {
        Hooked { rt: host, hooks: Self { state: Arc::default() } }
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

impl Hooks for Freezer {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let freezer = self.clone();
        rt.spawn_detached(name, async move {
            let mut future = pin!(future);
            std::future::poll_fn(|cx| match freezer.poll_thawed(cx) {
                Poll::Ready(()) => Pin::new(&mut future).poll(cx),
                Poll::Pending => Poll::Pending,
            })
            .await;
        });
    }
}
