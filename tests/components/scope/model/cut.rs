use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use mtaio::{Runtime, TaskName};
use mtaio_test::{Hooked, Hooks};

/// Polls a future some times, then drops it.
pub struct Cut<F> {
    future: Option<Pin<Box<F>>>,
    polls: usize,
    /// Set before the future is dropped.
    has_cut: Arc<AtomicBool>,
}

impl<F> Cut<F> {
    pub fn new(future: F, polls: usize) -> Self {
        Self { future: Some(Box::pin(future)), polls, has_cut: Arc::default() }
    }
}

impl<F: Future> Future for Cut<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.polls > 0 {
            self.polls -= 1;
            let future = self.future.as_mut().expect("the value should still be present");
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
        }
        if self.polls > 0 {
            return Poll::Pending;
        }
        self.has_cut.store(true, Ordering::SeqCst);
        self.future = None;
        Poll::Ready(None)
    }
}

/// A runtime that drops each task after a few polls, like a runtime that is shutting down.
pub type Cutting<R> = Hooked<R, CutTasks>;

#[derive(Clone)]
pub struct CutTasks {
    polls: usize,
    has_cut: Arc<AtomicBool>,
}

impl CutTasks {
    pub fn wrap<R: Runtime>(rt: &R, polls: usize) -> Cutting<R> {
        Hooked { rt: rt.clone(), hooks: Self { polls, has_cut: Arc::default() } }
    }

    /// Whether a task was dropped early.
    pub fn has_cut(&self) -> bool {
        self.has_cut.load(Ordering::SeqCst)
    }
}

impl Hooks for CutTasks {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut cut = Cut::new(future, self.polls);
        cut.has_cut = Arc::clone(&self.has_cut);
        rt.spawn_detached(name, async move { cut.await.unwrap_or_default() });
    }
}
