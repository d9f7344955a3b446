//! Work that outlives its client, and how a shutdown waits for it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use event_listener::Event;
use mtaio::{Ambient, DynRuntime, RuntimeExt};

/// Counts the requests that are running or whose record has yet to be written.
#[derive(Default)]
pub(super) struct InFlight {
    count: AtomicUsize,
    idle: Event,
}

/// Counts as in flight until it is dropped.
pub(super) struct InFlightGuard(Arc<InFlight>);

impl InFlight {
    pub(super) fn enter(self: &Arc<Self>) -> InFlightGuard {
        self.count.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(Arc::clone(self))
    }

    pub(super) async fn idle(&self) {
        loop {
            let idle = self.idle.listen();
            if self.count.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify(usize::MAX);
        }
    }
}

/// Polls a future in the caller's task, where it sees the caller's task-locals, and moves it to a task of its own if
/// the caller drops it early.
pub(super) struct SpawnOnDrop<F: Future<Output: Send> + Send + 'static> {
    rt: DynRuntime,
    /// The caller's context without its deadline, since retries wait for this work too.
    ambient: Ambient,
    /// `None` once the future has completed or panicked.
    future: Option<Pin<Box<F>>>,
}

impl<F: Future<Output: Send> + Send + 'static> SpawnOnDrop<F> {
    pub(super) fn new(rt: DynRuntime, future: F) -> Self {
        Self { rt, ambient: Ambient::current().without_deadline(), future: Some(Box::pin(future)) }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Future for SpawnOnDrop<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Some(mut future) = self.future.take() else { panic!("polled after completion") };
        let polled = self.ambient.enter(|| future.as_mut().poll(cx));
        if polled.is_pending() {
            self.future = Some(future);
        }
        polled
    }
}

impl<F: Future<Output: Send> + Send + 'static> Drop for SpawnOnDrop<F> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.ambient.enter(|| self.rt.spawn_named("idempotent request", future)).detach();
        }
    }
}
