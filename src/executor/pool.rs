//! The tasks of a `map`, each of which runs one item after another.
//!
//! While any item is queued, some worker is a *spare*: it is scheduled, and has no item yet. So an
//! item that waits or blocks delays no other. The spares double while their items wait, so `n`
//! items have begun after about `log n` turns of the scheduler.

use std::collections::VecDeque;
use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use mtaio_runtime::{Ambient, Coop, DynRuntime, Runtime, TaskName};
use pin_project_lite::pin_project;

use super::error::{EndReason, Rejection, RunError};
use super::launch::{Ended, InFlight, IsFatal, Limited, Workers};
use super::registry::{Group, Handle, Registry};
use crate::contain::{contain, discard};
use crate::sync::{Numbered, Shrink, Wakes, lock, update};

/// The items of a `map` that are in flight. Dropping it cancels them.
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub struct Pool<F, T> {
    shared: Arc<Shared<F, T>>,
    /// The results that were taken from `shared` under one lock.
    ended: VecDeque<Ended<T>>,
    len: usize,
}

struct Shared<F, T> {
    rt: DynRuntime,
    name: TaskName,
    registry: Arc<Registry>,
    is_fatal: IsFatal<T>,
    /// Changes only under the lock of `state`.
    is_cancelled: AtomicBool,
    /// The registry's lock is taken inside this one.
    state: Mutex<State<F, T>>,
}

struct State<F, T> {
    queue: VecDeque<Item<F>>,
    ended: VecDeque<Ended<T>>,
    /// The number of items that are queued or running.
    open: usize,
    /// The pool's place in the registry, while any item is open.
    place: Option<u64>,
    /// Whether an item was dropped before its end.
    is_cut_off: bool,
    /// Whether no more items will come, so that workers end instead of idling.
    is_closed: bool,
    spares: usize,
    idle: Numbered<Waker>,
    /// The workers whose item has waited.
    waiting: Numbered<Waker>,
    caller: Option<Waker>,
}

struct Item<F> {
    index: usize,
    ambient: Ambient,
    work: Limited<F>,
}

impl<F, T> InFlight<F, Workers> for Pool<F, T>
where
    F: Future<Output = T> + Send + 'static,
    T: Send + 'static,
{
    fn new(Workers(tasks): &Workers, expected: usize, is_fatal: IsFatal<T>) -> Self {
        let state = State {
            queue: VecDeque::with_capacity(expected),
            ended: VecDeque::with_capacity(expected),
            open: 0,
            place: None,
            is_cut_off: false,
            is_closed: false,
            spares: 0,
            idle: Numbered::new(),
            waiting: Numbered::new(),
            caller: None,
        };
        let shared = Shared {
            rt: tasks.executor.rt.clone(),
            name: tasks.name.clone(),
            registry: Arc::clone(tasks.executor.registry()),
            is_fatal,
            is_cancelled: AtomicBool::new(false),
            state: Mutex::new(state),
        };
        Self { shared: Arc::new(shared), ended: VecDeque::new(), len: 0 }
    }

    fn len(&self) -> usize {
        self.len
    }

    fn start(
        &mut self,
        Workers(tasks): &Workers,
        index: usize,
        work: Limited<F>,
    ) -> Result<Poll<Ended<T>>, Rejection> {
        let shared = &self.shared;
        let mut wakes = Wakes::default();
        let mut state = lock(&shared.state);
        let handle = || Handle::Group(Arc::<Shared<F, T>>::clone(shared));
        shared.registry.register_in_group(&mut state.place, handle, tasks.epoch)?;

        state.open += 1;
        state.queue.push_back(Item { index, ambient: Ambient::current(), work });
        let missing = state.call_spares(&mut wakes);
        drop(state);

        self.len += 1;
        wakes.wake();
        (0..missing).for_each(|_| Worker::spawn(shared));
        Ok(Poll::Pending)
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Ended<T>>> {
        if self.len == 0 {
            return Poll::Ready(None);
        }
        if self.ended.is_empty() {
            self.ended.shrink_after_peak();
            let mut waker = Some(cx.waker().clone());
            let mut state = lock(&self.shared.state);
            mem::swap(&mut state.ended, &mut self.ended);
            if self.ended.is_empty() {
                mem::swap(&mut state.caller, &mut waker);
                return Poll::Pending;
            }
        }

        self.len -= 1;
        Poll::Ready(self.ended.pop_front())
    }

    fn close(&mut self) {
        update(&self.shared.state, State::close);
    }

    fn cancel(&mut self) {
        self.shared.abort();
    }
}

impl<F, T> Drop for Pool<F, T> {
    fn drop(&mut self) {
        update(&self.shared.state, |state, wakes| self.shared.cancel(state, wakes));
    }
}

impl<F: Send, T: Send> Group for Shared<F, T> {
    fn name(&self) -> &TaskName {
        &self.name
    }

    fn abort(&self) {
        update(&self.state, |state, wakes| self.cancel(state, wakes));
    }
}

impl<F, T> Shared<F, T> {
    /// Makes the workers drop all items instead of polling them.
    fn cancel(&self, state: &mut State<F, T>, wakes: &mut Wakes) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        state.waiting.take().for_each(|waker| wakes.push(waker));
        state.close(wakes);
    }

    /// Stores an item's result. The first error cancels the other items before the caller sees it.
    fn record(&self, state: &mut State<F, T>, ended: Ended<T>, wakes: &mut Wakes) {
        let (_, result) = &ended;
        state.is_cut_off |= matches!(result, Err(RunError::Cancelled | RunError::RuntimeGone));
        if (self.is_fatal)(result) {
            self.cancel(state, wakes);
        }
        state.ended.push_back(ended);

        state.open -= 1;
        if let Some(place) = state.place.take_if(|_| state.open == 0) {
            self.registry.end(place, !state.is_cut_off, wakes);
        }
    }
}

impl<F, T> State<F, T> {
    /// Makes sure that a worker comes for the queued items. Returns how many have to be spawned.
    fn call_spares(&mut self, wakes: &mut Wakes) -> usize {
        if self.spares > 0 || self.queue.is_empty() {
            return 0;
        }

        self.spares = self.queue.len().min(self.waiting.len().max(1));
        let woken = self.spares.min(self.idle.len());
        (0..woken).filter_map(|_| self.idle.pop_first()).for_each(|(_, waker)| wakes.push(waker));
        self.spares - woken
    }

    /// Wakes the caller if it can start more items, or has all results. Call this only once the
    /// queue is empty, so that the caller gets the results in batches.
    fn call_caller(&mut self, wakes: &mut Wakes) {
        let is_needed = !self.ended.is_empty() && (!self.is_closed || self.open == 0);
        if let Some(caller) = self.caller.take_if(|_| is_needed) {
            wakes.push(caller);
        }
    }

    fn close(&mut self, wakes: &mut Wakes) {
        self.is_closed = true;
        self.spares += self.idle.len();
        self.idle.take().for_each(|waker| wakes.push(waker));
    }
}

/// This may run in a worker, where a panic in an output's destructor must not reach the runtime.
impl<F, T> Drop for State<F, T> {
    fn drop(&mut self) {
        self.ended.drain(..).for_each(discard);
    }
}

pin_project! {
    struct Worker<F, T> {
        shared: Arc<Shared<F, T>>,
        role: Role,
        // These three describe the current item.
        index: usize,
        ambient: Ambient,
        #[pin]
        work: Option<Limited<F>>,
    }

    impl<F, T> PinnedDrop for Worker<F, T> {
        // If the runtime drops a worker, none may be left for the queued items.
        fn drop(this: Pin<&mut Self>) {
            let mut this = this;
            while !matches!(this.role, Role::Ended) {
                let result = this.work.is_some().then(|| Err(RunError::RuntimeGone));
                let result = result.map(|result| this.as_mut().end_item(result));
                this.as_mut().exchange(result, &mut None);
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Role {
    Spare,
    Running,
    /// Its item has waited. It has this place in `waiting`, unless the pool is cancelled.
    Waiting(u64),
    /// It has this place in `idle`, or else it was called as a spare.
    Idle(u64),
    Ended,
}

impl<F, T> Future for Worker<F, T>
where
    F: Future<Output = T> + Send + 'static,
    T: Send + 'static,
{
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut waker = Some(cx.waker().clone());
        loop {
            let result = match self.as_mut().poll_item(cx) {
                Poll::Ready(result) => result.map(|result| self.as_mut().end_item(result)),
                Poll::Pending if self.as_mut().wait(&mut waker) => return Poll::Pending,
                Poll::Pending => continue,
            };

            let called = self.as_mut().exchange(result, &mut waker);
            (0..called.unwrap_or(0)).for_each(|_| Self::spawn(&self.shared));
            match self.role {
                Role::Ended => return Poll::Ready(()),
                Role::Idle(_) => return Poll::Pending,
                _ if called.is_none() => ready!(Coop::new().poll_proceed(cx)),
                _ => {
                    // The item may block, and tokio keeps the task that was woken last where no
                    // other thread can steal it.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
        }
    }
}

impl<F, T> Worker<F, T>
where
    F: Future<Output = T> + Send + 'static,
    T: Send + 'static,
{
    fn spawn(shared: &Arc<Shared<F, T>>) {
        let worker = Self {
            shared: Arc::clone(shared),
            role: Role::Spare,
            index: 0,
            ambient: Ambient::empty(),
            work: None,
        };
        shared.rt.spawn_detached(shared.name.clone(), worker);
    }

    /// Returns the result of the current item, or `None` if there is no such item.
    fn poll_item(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T, RunError>>> {
        let this = self.project();
        let Some(work) = this.work.as_pin_mut() else { return Poll::Ready(None) };
        if this.shared.is_cancelled.load(Ordering::Relaxed) {
            return Poll::Ready(Some(Err(RunError::Cancelled)));
        }
        this.ambient.enter_soft(|| work.poll(cx)).map(|result| Some(result.map_err(Into::into)))
    }
}

impl<F, T> Worker<F, T> {
    /// Stores `waker` for a cancellation. Returns `false` if that has already happened.
    fn wait(self: Pin<&mut Self>, waker: &mut Option<Waker>) -> bool {
        let this = self.project();
        let mut state = lock(&this.shared.state);
        if this.shared.is_cancelled.load(Ordering::Relaxed) {
            return false;
        }

        if let (Role::Waiting(place), Some(waker)) = (*this.role, &mut *waker) {
            mem::swap(&mut state.waiting[place], waker);
        } else if let Some(waker) = waker.take() {
            *this.role = Role::Waiting(state.waiting.insert(waker));
        }
        true
    }

    /// Drops the current item, which releases its permit, and reports its panic if it had one.
    fn end_item(self: Pin<&mut Self>, mut result: Result<T, RunError>) -> Result<T, RunError> {
        let mut this = self.project();
        let _ambient = this.ambient.install();
        if let Err(panic) = contain(|| this.work.set(None)) {
            discard(mem::replace(&mut result, Err(panic.into())));
        }

        if let Err(RunError::Panicked(panic)) = &result {
            let Shared { registry, name, .. } = &**this.shared;
            registry.fail(name, &EndReason::Panicked(panic.message().to_owned()));
        }
        result
    }

    /// Hands in the result of the last item, and takes the next. A worker without a `waker` is
    /// being dropped, so it neither idles nor calls others.
    ///
    /// If this has scheduled other tasks, it returns how many of them have to be spawned.
    fn exchange(
        self: Pin<&mut Self>,
        result: Option<Result<T, RunError>>,
        waker: &mut Option<Waker>,
    ) -> Option<usize> {
        let mut this = self.project();
        let mut wakes = Wakes::default();
        let mut state = lock(&this.shared.state);
        let old_waker = match *this.role {
            Role::Waiting(place) => state.waiting.remove(place),
            Role::Idle(place) => state.idle.remove(place),
            Role::Spare | Role::Running | Role::Ended => None,
        };
        if matches!(this.role, Role::Spare | Role::Idle(_)) && old_waker.is_none() {
            state.spares -= 1;
        }
        if let Some(result) = result {
            this.shared.record(&mut state, (*this.index, result), &mut wakes);
        }

        *this.role = if let Some(Item { index, ambient, work }) = state.queue.pop_front() {
            *this.index = index;
            *this.ambient = ambient;
            this.work.set(Some(work));
            Role::Running
        } else if let Some(waker) = waker.take_if(|_| !state.is_closed) {
            Role::Idle(state.idle.insert(waker))
        } else {
            Role::Ended
        };

        let missing = if waker.is_some() { state.call_spares(&mut wakes) } else { 0 };
        if state.queue.is_empty() {
            state.queue.shrink_after_peak();
            state.call_caller(&mut wakes);
        }
        drop(state);

        let has_called = missing > 0 || !wakes.is_empty();
        wakes.wake();
        has_called.then_some(missing)
    }
}
