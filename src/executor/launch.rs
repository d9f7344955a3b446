//! The ways to run a future: as a task of the runtime, in a task that it shares, or in place.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mtaio_runtime::{JoinError, Panic, Task, TaskName};
use pin_project_lite::pin_project;

use super::error::{Rejection, RunError};
use super::permits::{Patience, Permit, Permits, Turn};
use super::pool::Pool;
use super::registry::{Epoch, Rejected};
use super::task_executor::TaskExecutor;
use crate::contain::Contained;
use crate::sync::SlotSet;

/// Lets futures wait for the concurrency limit.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Admit {
    fn permits(&self) -> Option<&Arc<Permits>>;

    fn limit(&self) -> usize {
        self.permits().map_or(usize::MAX, |permits| permits.count())
    }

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
}

/// A way to run many futures of type `F`.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait Launch<F: Future>: Admit + Sized {
    type InFlight: InFlight<F, Self>;
}

/// A way to run one future of type `F`.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait LaunchOne<F: Future>: Admit {
    type Running: Future<Output = Result<F::Output, Self::Error>>;
    type Error: Into<RunError>;

    /// Starts `work`.
    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection>;

    /// Cancels every future in flight. Futures that don't stop immediately stay in the set.
    fn cancel(in_flight: &mut SlotSet<usize, Self::Running>);
}

/// The futures that `L` has launched, and whose results weren't taken yet.
#[allow(unnameable_types, reason = "internal: users only rely on its implementations")]
pub trait InFlight<F: Future, L> {
    /// Creates an empty set, which will probably hold `expected` futures at a time.
    fn new(launch: &L, expected: usize, is_fatal: IsFatal<F::Output>) -> Self;

    fn len(&self) -> usize;

    /// Starts `work`, and returns its result if it is ready immediately.
    fn start(
        &mut self,
        launch: &L,
        index: usize,
        work: Limited<F>,
    ) -> Result<Poll<Ended<F::Output>>, Rejection>;

    /// Returns the next result, or `None` if nothing is in flight.
    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Ended<F::Output>>>;

    /// Announces that no more work will be started.
    fn close(&mut self) {}

    /// Cancels every future. Those that don't stop immediately stay in flight.
    fn cancel(&mut self);
}

/// The index of a future, and its result.
pub(super) type Ended<T> = (usize, Result<T, RunError>);

/// Returns whether a result cancels the other futures.
pub(super) type IsFatal<T> = fn(&Result<T, RunError>) -> bool;

impl<F, L, R> InFlight<F, L> for SlotSet<usize, R>
where
    F: Future,
    L: LaunchOne<F, Running = R>,
    R: Future<Output = Result<F::Output, L::Error>>,
{
    fn new(_: &L, _: usize, _: IsFatal<F::Output>) -> Self {
        Self::new()
    }

    fn len(&self) -> usize {
        self.len()
    }

    #[inline]
    fn start(
        &mut self,
        launch: &L,
        index: usize,
        work: Limited<F>,
    ) -> Result<Poll<Ended<F::Output>>, Rejection> {
        let running = launch.launch(work)?;
        Ok(self.start(index, || running).map(ended))
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Ended<F::Output>>> {
        self.poll_next(cx).map(|result| result.map(ended))
    }

    fn cancel(&mut self) {
        L::cancel(self);
    }
}

/// Converts the reason why a future did not complete into a [`RunError`].
fn ended<T, E: Into<RunError>>((index, result): (usize, Result<T, E>)) -> Ended<T> {
    (index, result.map_err(Into::into))
}

/// Runs each future as a task of the executor.
pub struct Tasks {
    pub(super) executor: TaskExecutor,
    pub(super) name: TaskName,
    pub(super) epoch: Epoch,
    /// Set once the call has had to wait for a permit.
    rejected: Option<Rejected>,
}

impl Tasks {
    pub(super) fn new(executor: &TaskExecutor, name: TaskName) -> Self {
        let epoch = executor.registry().epoch();
        Self { executor: executor.clone(), name, epoch, rejected: None }
    }
}

impl Admit for Tasks {
    fn permits(&self) -> Option<&Arc<Permits>> {
        self.executor.permits()
    }

    fn poll_rejected(&mut self, cx: &mut Context<'_>) -> Poll<Rejection> {
        let registry = self.executor.registry();
        Pin::new(self.rejected.get_or_insert_with(|| registry.rejected(self.epoch))).poll(cx)
    }
}

impl<F> Launch<F> for Tasks
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    type InFlight = SlotSet<usize, Task<F::Output>>;
}

impl<F> LaunchOne<F> for Tasks
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    type Running = Task<F::Output>;
    type Error = JoinError;

    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection> {
        self.executor.start(self.name.clone(), work, self.epoch)
    }

    fn cancel(in_flight: &mut SlotSet<usize, Self::Running>) {
        in_flight.iter().for_each(Task::abort);
    }
}

/// Runs the futures in tasks of the executor that each take one after another.
#[doc(hidden)]
pub struct Workers(pub(super) Tasks);

impl Admit for Workers {
    fn permits(&self) -> Option<&Arc<Permits>> {
        self.0.permits()
    }

    fn poll_rejected(&mut self, cx: &mut Context<'_>) -> Poll<Rejection> {
        self.0.poll_rejected(cx)
    }
}

impl<F> Launch<F> for Workers
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    type InFlight = Pool<F, F::Output>;
}

/// Polls each future in place.
#[derive(Clone)]
#[doc(hidden)]
pub struct InPlace {
    pub(super) permits: Option<Arc<Permits>>,
}

impl Admit for InPlace {
    fn permits(&self) -> Option<&Arc<Permits>> {
        self.permits.as_ref()
    }

    fn poll_rejected(&mut self, _: &mut Context<'_>) -> Poll<Rejection> {
        Poll::Pending
    }
}

impl<F: Future> Launch<F> for InPlace {
    type InFlight = SlotSet<usize, Limited<F>>;
}

impl<F: Future> LaunchOne<F> for InPlace {
    type Running = Limited<F>;
    type Error = Panic;

    fn launch(&self, work: Limited<F>) -> Result<Self::Running, Rejection> {
        Ok(work)
    }

    fn cancel(in_flight: &mut SlotSet<usize, Self::Running>) {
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
