//! The state and signals that a batch writer's clones share with its task.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};

use super::error::FlushError;
use super::limits::Limits;
use super::receipt::{Losses, Receipt};
use super::state::State;
use super::warnings::Moment;
use crate::log;
use crate::sync::{Signal, Wakes, lock};

/// How long a shutdown waits after its limit for a call that blocks the task's thread.
const GRACE: Duration = Duration::from_secs(1);

pub(super) type Weigh<T> = dyn Fn(&T) -> usize + Send + Sync;

pub(super) struct Shared<T> {
    pub(super) rt: DynRuntime,
    pub(super) name: Option<String>,
    pub(super) limits: Limits,
    weigh: Option<Box<Weigh<T>>>,
    pub(super) state: Mutex<State<T>>,
    /// Notifies the task that its next call may be due sooner.
    pub(super) rescheduled: Signal,
    /// Notifies the task, even during a call, of a shutdown or of losses to log.
    pub(super) alerted: Signal,
    /// Rings the alarm of the writes.
    pub(super) bell: Waker,
    /// Whether the task's thread is inside the write function or its future.
    is_in_sink: AtomicBool,
    /// Issued when the task has ended.
    pub(super) stopped: Receipt<Losses>,
}

impl<T> Shared<T> {
    pub(super) fn new(
        rt: DynRuntime,
        name: Option<String>,
        limits: Limits,
        weigh: Option<Box<Weigh<T>>>,
        bell: Waker,
    ) -> Self {
        Self {
            state: Mutex::new(State::new(limits, rt.entropy())),
            rt,
            name,
            limits,
            weigh,
            rescheduled: Signal::new(),
            alerted: Signal::new(),
            bell,
            is_in_sink: AtomicBool::new(false),
            stopped: Receipt::new(None),
        }
    }

    #[inline]
    pub(super) fn weigh(&self, item: &T) -> usize {
        self.weigh.as_ref().map_or(0, |weigh| weigh(item))
    }

    /// Runs a step of a call, so that a shutdown can tell whether the call blocks its thread.
    pub(super) fn run_sink<R>(&self, step: impl FnOnce() -> R) -> R {
        self.is_in_sink.store(true, Ordering::Relaxed);
        let _leave = DropGuard::new(&self.is_in_sink, |flag| flag.store(false, Ordering::Relaxed));
        step()
    }

    /// Begins a shutdown, and returns its deadline.
    pub(super) fn close(&self, limit: Duration) -> Instant {
        let now = self.rt.now();
        let mut callers = Wakes::default();

        let mut state = lock(&self.state);
        state.close(now, limit, &mut callers);
        let deadline = state.deadline().unwrap_or(now);
        drop(state);

        // The task comes first, since the wakers of callers may panic.
        self.rescheduled.notify();
        self.alerted.notify();
        callers.wake();
        deadline
    }

    /// Waits until the task has ended. The task enforces the `deadline`, unless a call blocks it.
    pub(super) async fn await_stop(&self, deadline: Instant) -> Result<(), FlushError> {
        match select(pin!(self.stopped.issued()), pin!(self.blocked_after(deadline))).await {
            Either::Left((losses, _)) => losses.check(),
            Either::Right((error, _)) => Err(error),
        }
    }

    /// Returns once a call blocks the task although its time is up. A task that is only late, or
    /// that runs `on_discard`, is awaited, so that the process can't exit before that hook returns.
    async fn blocked_after(&self, deadline: Instant) -> FlushError {
        self.rt.sleep_until(deadline).await;
        loop {
            // A sleep of its own, so that the task has its grace even if the process was paused.
            self.rt.sleep(GRACE).await;
            let is_blocked = self.is_in_sink.load(Ordering::Relaxed);
            if let Some(error) = lock(&self.state).unwritten().filter(|_| is_blocked) {
                return error;
            }
        }
    }

    /// Logs the warnings about lost items that are due, and returns when the next one is.
    pub(super) fn log_losses(&self, moment: Moment) -> Option<Instant> {
        let due = lock(&self.state).take_warnings(moment);
        due.log(self.name.as_deref())
    }
}

/// The clones share one handle. Dropping it begins a shutdown.
pub(super) struct Handle<T>(pub(super) Arc<Shared<T>>);

impl<T> Drop for Handle<T> {
    fn drop(&mut self) {
        let Self(shared) = self;
        let items = {
            let state = lock(&shared.state);
            if state.is_closed() {
                // A shutdown whose future was dropped keeps its own limit.
                return;
            }
            state.room.pending()
        };

        // Logged here, because the process may exit before the task runs again.
        if items > 0 {
            log::batch_writer_dropped(shared.name.as_deref(), items);
            log::print_dropped("batch writer", items);
        }
        shared.close(shared.limits.timeout);
    }
}
