//! A runtime whose time only moves when the test says so. While it stands still, no poll is due.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use mtaio_runtime::{Instant, Runtime, Sleep, TaskName};
use mtaio_tokio::Tokio;
use parking_lot::Mutex;

#[derive(Clone)]
pub(super) struct Clock {
    tokio: Tokio,
    state: Arc<Mutex<(Instant, Vec<Waker>)>>,
}

impl Clock {
    pub(super) fn new(tokio: &Tokio) -> Self {
        Self { tokio: tokio.clone(), state: Arc::new(Mutex::new((tokio.now(), Vec::new()))) }
    }

    pub(super) fn advance(&self, duration: Duration) {
        let mut state = self.state.lock();
        state.0 = state.0.saturating_add(duration);
        let sleepers = std::mem::take(&mut state.1);
        drop(state);
        sleepers.into_iter().for_each(Waker::wake);
    }
}

impl Runtime for Clock {
    type Sleep = Timer;

    fn now(&self) -> Instant {
        self.state.lock().0
    }

    fn wall_clock(&self) -> SystemTime {
        self.tokio.wall_clock()
    }

    fn entropy(&self) -> u64 {
        self.tokio.entropy()
    }

    fn id_entropy(&self) -> u64 {
        self.tokio.id_entropy()
    }

    fn sleep_until(&self, deadline: Instant) -> Timer {
        Timer { clock: self.clone(), deadline }
    }

    fn spawn_detached<F: Future<Output = ()> + Send + 'static>(&self, name: TaskName, future: F) {
        self.tokio.spawn_detached(name, future);
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>) {
        self.tokio.spawn_blocking(job);
    }
}

pub(super) struct Timer {
    clock: Clock,
    deadline: Instant,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.clock.state.lock();
        if state.0 >= self.deadline {
            return Poll::Ready(());
        }
        state.1.push(cx.waker().clone());
        Poll::Pending
    }
}

impl Sleep for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
    }
}
