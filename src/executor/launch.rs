//! The two ways to run a future: as a task of the runtime, or polled in place.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mtaio_runtime::{JoinError, Panic, Task, TaskName};
use pin_project_lite::pin_project;

use super::error::{Rejection, RunError};
use super::permits::{Patience, Permit, Permits, Turn};
use super::registry::{Epoch, Rejected};
use super::task_executor::TaskExecutor;
use crate::contain::Contained;
use crate::sync::SlotSet;

/// A way to run futures of type `F` under a concurrency limit.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Launch<F: Future> {
    type Running: Future<Output = Result<F::Output, Self::Error>>;
    type Error: Into<RunError>;

    fn permits(&self) -> Option<&Arc<Permits>>;

    /// Waits for a permit, storing the pending request in `turn`. Returns immediately if there is no limit.
    fn poll_permit(
        &mut self,
        turn: &mut Turn,
        patience: Patience,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Permit>, Rejection>> {
        let Some(permits) = self.permits() else { return Poll::Ready(Ok(None)) };
        let permit = match permits.poll_acquire(turn, patience, cx) {
            Poll::Ready(permit) => permit.map(Some),
            Poll::Pending => Err(ready!(self.poll_rejected(cx))),
        };
        *turn = None;
        Poll::Ready(permit)
    }

    /// Waits until no more work can be launched.
    fn poll_rejected(&mut self, cx: &mut Context<'_>) -> Poll<Rejection>;

    /// Starts `work`.
    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection>;

    /// Cancels every future in flight. Futures that don't stop immediately stay in the set.
    fn cancel(in_flight: &mut InFlight<Self::Running>);
}

/// The futures in flight, keyed by item index.
pub(super) type InFlight<F> = SlotSet<usize, F>;

/// Runs each future as a task of the executor.
pub struct Tasks {
    executor: TaskExecutor,
    name: TaskName,
    epoch: Epoch,
    /// Set once the call has had to wait for a permit.
    rejected: Option<Rejected>,
}

impl Tasks {
    pub(super) fn new(executor: &TaskExecutor, name: TaskName) -> Self {
        let epoch = executor.registry().epoch();
        Self { executor: executor.clone(), name, epoch, rejected: None }
    }
}

impl<F> Launch<F> for Tasks
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    type Running = Task<F::Output>;
    type Error = JoinError;

    fn permits(&self) -> Option<&Arc<Permits>> {
        self.executor.permits()
    }

    fn poll_rejected(&mut self, cx: &mut Context<'_>) -> Poll<Rejection> {
        let registry = self.executor.registry();
        Pin::new(self.rejected.get_or_insert_with(|| registry.rejected(self.epoch))).poll(cx)
    }

    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection> {
        self.executor.start(self.name.clone(), work, self.epoch)
    }

    fn cancel(in_flight: &mut InFlight<Self::Running>) {
        in_flight.iter().for_each(Task::abort);
    }
}

/// Polls each future in place.
#[derive(Clone)]
#[doc(hidden)]
pub struct InPlace {
    pub(super) permits: Option<Arc<Permits>>,
}

impl<F: Future> Launch<F> for InPlace {
    type Running = Limited<F>;
    type Error = Panic;

    fn permits(&self) -> Option<&Arc<Permits>> {
        self.permits.as_ref()
    }

    fn poll_rejected(&mut self, _: &mut Context<'_>) -> Poll<Rejection> {
        Poll::Pending
    }

    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection> {
        Ok(work)
    }

    fn cancel(in_flight: &mut InFlight<Self::Running>) {
        *in_flight = SlotSet::new();
    }
}

pin_project! {
    /// A future that acquires a permit, unless it already has one, and holds it while it runs. A panic is returned as
    /// an error.
    pub struct Limited<F> {
        // Declared first, so that the future is dropped before its permit is released.
        #[pin]
        future: Contained<F>,
        admission: Admission,
    }
}

enum Admission {
    Waiting(Arc<Permits>, Turn),
    /// There is no permit if there is no limit.
    Granted {
        _permit: Option<Permit>,
    },
}

impl Admission {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Self::Waiting(permits, turn) = self {
            let permit = ready!(permits.poll_acquire(turn, Patience::Endless, cx));
            let permit = permit.unwrap_or_else(|_| unreachable!("an endless wait can't fail"));
            *self = Self::Granted { _permit: Some(permit) };
        }
        Poll::Ready(())
    }
}

impl<F> Limited<F> {
    /// Creates a future that first acquires one of `permits`, which is `None` if there is no limit.
    pub(super) fn waiting(future: F, permits: Option<&Arc<Permits>>) -> Self {
        let waiting = |permits| Admission::Waiting(Arc::clone(permits), None);
        let admission = permits.map_or(Admission::Granted { _permit: None }, waiting);
        Self { future: Contained::new(future), admission }
    }

    pub(super) const fn admitted(future: F, permit: Option<Permit>) -> Self {
        Self { future: Contained::new(future), admission: Admission::Granted { _permit: permit } }
    }
}

impl<F: Future> Future for Limited<F> {
    type Output = Result<F::Output, Panic>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if matches!(this.admission, Admission::Waiting(..)) {
            ready!(this.admission.poll(cx));
        }
        this.future.poll(cx)
    }
}
