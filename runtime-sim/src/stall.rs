//! The state behind [`Host::stall`](crate::net::Host::stall).
//!
//! The scheduler asks a process's [`StallState`] before it polls one of its tasks. It also asks
//! before it calls a waker that such a task has given to a timer or a socket, since wakers may read
//! the clock. Timers and sockets ask before they are ready. A process that never stalls makes no
//! choice and sets no timer here, so its seeds are unaffected.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use mtaio_runtime::{Instant, TaskName};

use crate::SimSleep;
use crate::choice::Stream;
use crate::process::Process;
use crate::shared::Shared;

/// What a stall holds back in one process.
#[derive(Default)]
pub(crate) struct StallState {
    /// Whether the phase is other than `Running`, so that a running process takes no lock.
    is_active: AtomicBool,
    state: Mutex<State>,
}

/// Something that a stall can hold back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Held {
    Tasks,
    Timers,
    Sockets,
}

#[derive(Default)]
struct State {
    phase: Phase,
    waiting: Vec<(Held, Waker)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// Everything is held back.
    Stalled { until: Instant },
    /// The tasks run again, but either the timers or the sockets are still held back.
    Resuming { last: Held },
}

impl Phase {
    fn holds(self, what: Held) -> bool {
        match self {
            Self::Running => false,
            Self::Stalled { .. } => true,
            Self::Resuming { last } => last == what,
        }
    }
}

impl StallState {
    /// Whether anything is held back.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn holds(&self, what: Held) -> bool {
        self.is_active() && self.phase().holds(what)
    }

    /// Pending while `what` is held back.
    #[inline]
    pub(crate) fn poll_released(&self, what: Held, cx: &Context<'_>) -> Poll<()> {
        if !self.holds(what) {
            return Poll::Ready(());
        }
        self.keep(what, cx.waker().clone());
        Poll::Pending
    }

    /// Polls `future` only while `what` isn't held back.
    pub(crate) async fn gate<F: Future>(&self, what: Held, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            ready!(self.poll_released(what, cx));
            future.as_mut().poll(cx)
        })
        .await
    }

    #[cold]
    pub(crate) fn keep(&self, what: Held, waker: Waker) {
        self.lock().waiting.push((what, waker));
    }

    #[cold]
    fn phase(&self) -> Phase {
        self.lock().phase
    }

    /// Changes the phase, and wakes whatever it no longer holds back.
    fn enter(&self, phase: Phase) {
        let mut state = self.lock();
        state.phase = phase;
        self.is_active.store(phase != Phase::Running, Ordering::Release);
        let released: Vec<_>;
        (state.waiting, released) =
            mem::take(&mut state.waiting).into_iter().partition(|(what, _)| phase.holds(*what));
        drop(state);

        for (_, waker) in released {
            waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task that ends a stall.
pub(crate) struct Stall {
    shared: Arc<Shared>,
    process: Arc<Process>,
    until: Instant,
}

const TASK: TaskName = TaskName::new("mtaio-sim stall");

impl Stall {
    /// Stalls `process` until `until`, unless it is already stalled for at least that long.
    pub(crate) fn begin(shared: &Arc<Shared>, process: &Arc<Process>, until: Instant) {
        if matches!(process.stall.phase(), Phase::Stalled { until: end } if end >= until) {
            return;
        }
        shared.note_stall();
        process.stall.enter(Phase::Stalled { until });

        // The task belongs to the process, so a stall that is longer than the scenario is no leak.
        let stall = Self { shared: Arc::clone(shared), process: Arc::clone(process), until };
        shared.spawn_unstalled(TASK, Box::pin(stall.run()), process);
    }

    async fn run(self) {
        let Self { shared, process, until } = &self;
        SimSleep::exact(shared, *until).await;
        if process.stall.phase() != (Phase::Stalled { until: *until }) {
            // A longer stall has taken over.
            return;
        }

        let (first, last) = match shared.lock().choices.choose(Stream::Resume, 2) {
            0 => ("sockets", Held::Timers),
            _ => ("timers", Held::Sockets),
        };
        shared.note_event(|| format!("the stall ends, {first} first"));
        process.stall.enter(Phase::Resuming { last });

        // The clock only advances when no task can run, so all that comes first has run by then.
        SimSleep::exact(shared, shared.now().saturating_add(Duration::from_nanos(1))).await;
        if matches!(process.stall.phase(), Phase::Resuming { .. }) {
            process.stall.enter(Phase::Running);
        }
    }
}

impl Drop for Stall {
    /// A crash ends the stall, since tasks outside the process may be waiting for its sockets. So
    /// does the end of the run, since the wakers may own the process.
    fn drop(&mut self) {
        if self.process.has_ended() || self.shared.has_ended() {
            self.process.stall.enter(Phase::Running);
        }
    }
}
