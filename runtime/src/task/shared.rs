use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use triomphe::Arc;

use super::error::{JoinError, contain, discard};
use crate::Ambient;
use crate::ambient::Inherited;

/// State that the future on the runtime shares with the [`Task`](super::Task) handle.
///
/// No user code runs under the lock: wakers are cloned, woken and dropped outside it, and values are dropped outside
/// it.
pub(super) struct Shared<T> {
    /// Read on each poll without the lock. `abort` sets it before taking the lock, so either `abort` sees the pending
    /// future's waker, or the future sees the flag.
    aborted: AtomicBool,
    /// The context of the code that created the task. It is stored here rather than in the future because tokio rounds
    /// a future's size up to a multiple of 128 bytes, so every sleeping task would use more memory.
    pub(super) inherited: Inherited,
    state: Mutex<State<T>>,
}

struct State<T> {
    outcome: Outcome<T>,
    /// The waker of the code that awaits the task.
    joiner: Option<Waker>,
    /// The waker of the task's future, used to abort the task. On most runtimes, it keeps the task's allocation alive.
    /// The waker stays here after the task has ended, so that the handle's owner frees the allocation, usually on the
    /// thread that allocated it. Freeing it on another thread would account for half the cost of a short sleep. Any
    /// code that takes or discards the result must also take this waker, because abort handles may keep this state
    /// alive for a long time.
    worker: Option<Waker>,
}

enum Outcome<T> {
    /// The task is running, and its handle exists.
    Awaited,
    /// The task is running, but its handle is gone, so the result will be dropped.
    Unwanted,
    Done(Result<T, JoinError>),
    /// The task has ended, and its result has been taken or dropped.
    Gone,
}

impl<T> Shared<T> {
    #[inline(always)]
    pub(super) fn new() -> Arc<Self> {
        // A constant is written directly into the new allocation. Any other value would be copied there, which accounts
        // for a tenth of the cost of a small task.
        let mut shared = Arc::new(const { Self::without_context() });
        let ambient = Ambient::current();
        if !ambient.is_empty()
            && let Some(shared) = Arc::get_mut(&mut shared)
        {
            shared.inherited = Inherited::new(ambient);
        }
        shared
    }

    const fn without_context() -> Self {
        let state = State { outcome: Outcome::Awaited, joiner: None, worker: None };
        let (aborted, inherited) = (AtomicBool::new(false), Inherited::NONE);
        Self { aborted, inherited, state: Mutex::new(state) }
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Acquire)
    }

    /// Registers the waker that `abort` uses to wake the future. Returns `false` if the task has already been aborted.
    pub(super) fn register_worker(&self, waker: &Waker) -> bool {
        let mut worker = Some(waker.clone());
        mem::swap(&mut self.lock().worker, &mut worker);
        !self.is_aborted()
    }

    /// Publishes the result of the task.
    ///
    /// The task's own reference is dropped before the joiner is woken. The joiner then usually holds the only
    /// reference, and doesn't need to lock.
    #[inline(always)]
    pub(super) fn finish(shared: Arc<Self>, result: Result<T, JoinError>) {
        let mut state = shared.lock();
        if !matches!(state.outcome, Outcome::Awaited) {
            state.outcome = Outcome::Gone;
            let worker = state.worker.take();
            drop(state);
            if let Err(JoinError::Panicked(panic)) = &result {
                panic.mark_lost();
            }
            // The destructor may panic, and a panic must not reach the runtime.
            return discard((worker, result));
        }
        state.outcome = Outcome::Done(result);
        let joiner = state.joiner.take();
        drop(state);
        drop(shared);
        if let Some(joiner) = joiner {
            joiner.wake();
        }
    }

    /// Ends a task that did not complete. Calls `drop_work` to drop its future or closure, and then publishes the
    /// reason as the task's result. If the destructor panics, the panic becomes the result instead.
    pub(super) fn cancel(shared: Arc<Self>, drop_work: impl FnOnce()) {
        // Check this first, because the work may own a guard that aborts its own task on drop.
        let error = if shared.is_aborted() { JoinError::Cancelled } else { JoinError::RuntimeGone };
        let dropped = shared.inherited.enter(|| contain(drop_work));
        Self::finish(shared, Err(dropped.map_or_else(JoinError::Panicked, |()| error)));
    }

    /// Takes the result, or registers the waker of the joiner.
    #[inline]
    pub(super) fn poll_join(&self, waker: &Waker) -> Poll<Result<T, JoinError>> {
        let mut unused = Some(waker.clone());
        let mut state = self.lock();
        let result = state.take_result();
        let worker = if result.is_some() { state.worker.take() } else { None };
        if result.is_none() {
            mem::swap(&mut state.joiner, &mut unused);
        }
        drop(state);
        drop(worker);
        result.map_or(Poll::Pending, Poll::Ready)
    }

    /// The result of a task that has ended, for the owner of the last reference.
    #[inline]
    pub(super) fn into_result(self) -> Result<T, JoinError> {
        match self.state.into_inner().unwrap_or_else(PoisonError::into_inner).outcome {
            Outcome::Done(result) => result,
            // Unreachable: the task publishes a result before it drops its reference.
            Outcome::Awaited | Outcome::Unwanted | Outcome::Gone => Err(JoinError::RuntimeGone),
        }
    }

    /// Discards the result. If the task has already finished, its result is dropped here.
    #[cold]
    pub(super) fn forget_outcome(&self) {
        let mut state = self.lock();
        let (left, worker) = if state.has_ended() {
            (Outcome::Gone, state.worker.take())
        } else {
            (Outcome::Unwanted, None)
        };
        let outcome = mem::replace(&mut state.outcome, left);
        let joiner = state.joiner.take();
        drop(state);
        if let Outcome::Done(Err(JoinError::Panicked(panic))) = &outcome {
            panic.mark_lost();
        }
        drop((outcome, joiner, worker));
    }

    /// Wakes the task, which drops its future on the next poll.
    pub(super) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
        let mut state = self.lock();
        // One wakeup is enough, because the resulting poll is the last. If the task has ended, there is nothing to
        // wake.
        let worker = if state.has_ended() { None } else { state.worker.take() };
        drop(state);
        if let Some(worker) = worker {
            worker.wake();
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.lock().has_ended()
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> State<T> {
    const fn has_ended(&self) -> bool {
        matches!(self.outcome, Outcome::Done(_) | Outcome::Gone)
    }

    #[inline]
    fn take_result(&mut self) -> Option<Result<T, JoinError>> {
        // Check first, to avoid moving a potentially large value when there is no result.
        if !matches!(self.outcome, Outcome::Done(_)) {
            return None;
        }
        match mem::replace(&mut self.outcome, Outcome::Gone) {
            Outcome::Done(result) => Some(result),
            _ => None,
        }
    }
}

/// [`Shared`] without the type of the task's value, for abort handles.
pub(super) trait Abort: Send + Sync {
    fn abort(&self);
    fn is_finished(&self) -> bool;
}

impl<T: Send> Abort for Shared<T> {
    fn abort(&self) {
        Self::abort(self);
    }

    fn is_finished(&self) -> bool {
        Self::is_finished(self)
    }
}
