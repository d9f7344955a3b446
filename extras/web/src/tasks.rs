//! The queue of tasks that are ready. They run after the current JavaScript has returned.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use mtaio_runtime::__private::RandomKeys;
use mtaio_runtime::{Ambient, Instant};
use wasm_bindgen::prelude::*;

use crate::origin::{self, Origin};
use crate::panics::contain;
use crate::runtime::{now, random};
use crate::{js, timers};

/// After running tasks for this long, yield to the event loop so that timers, input and rendering get a turn.
const SLICE: Duration = Duration::from_millis(10);

/// Also yield after this many polls, because some servers stop the clock while code runs.
const MAX_POLLS: u32 = 10_000;

thread_local! {
    static QUEUE: Queue = Queue::new();
}

struct Queue {
    /// Tasks that each have a microtask queued, in the order they will run.
    soon: RefCell<VecDeque<Arc<Job>>>,
    /// Tasks waiting for the next turn of the event loop. An origin has an entry if and only if it has a timer.
    later: RefCell<BTreeMap<Origin, VecDeque<Arc<Job>>>>,
    /// When the current time slice ends, and the number of polls so far. Reset to `None` when the event loop gets a
    /// turn.
    slice: Cell<Option<(Instant, u32)>>,
    end_slice: JsValue,
    run_soon: JsValue,
    run_later: JsValue,
}

impl Queue {
    fn new() -> Self {
        RandomKeys::seed(random);
        Self {
            soon: RefCell::default(),
            later: RefCell::default(),
            slice: Cell::new(None),
            end_slice: Closure::<dyn Fn(u64)>::new(end_slice).into_js_value(),
            run_soon: Closure::<dyn Fn()>::new(run_soon).into_js_value(),
            run_later: Closure::<dyn Fn(u64)>::new(run_later).into_js_value(),
        }
    }

    fn is_slice_over(&self) -> bool {
        self.slice.get().is_some_and(|(end, polls)| polls >= MAX_POLLS || now() >= end)
    }

    fn push(&self, job: Arc<Job>) {
        let origin = origin::current();
        if self.is_slice_over() {
            self.push_later(job, origin);
        } else {
            self.soon.borrow_mut().push_back(job);
            js::queue_microtask(&self.run_soon);
        }
    }

    fn push_later(&self, job: Arc<Job>, origin: Origin) {
        if !self.later.borrow().contains_key(&origin) {
            timers::set_timeout(&self.run_later, timers::TICK, origin);
        }
        self.later.borrow_mut().entry(origin).or_default().push_back(job);
    }

    fn run(&self, job: Arc<Job>) {
        let (end, polls) = self.slice.get().unwrap_or_else(|| {
            // Use a timer to detect the next turn of the event loop. An empty queue doesn't imply one, because a task
            // that awaits a settled promise is woken within the same turn. If this timer is rejected or lost, the slice
            // merely ends early.
            let _ = js::set_timeout(&self.end_slice, 0.0, 0);
            (now() + SLICE, 0)
        });
        self.slice.set(Some((end, polls + 1)));
        job.poll();
    }
}

fn end_slice(_: u64) {
    QUEUE.with(|queue| queue.slice.set(None));
}

fn run_soon() {
    // A task that panicked and aborted may have left its context behind.
    Ambient::reset();
    QUEUE.with(|queue| {
        let job = queue.soon.borrow_mut().pop_front();
        match job {
            Some(job) if queue.is_slice_over() => queue.push_later(job, origin::current()),
            Some(job) => queue.run(job),
            None => {}
        }
    });
}

fn run_later(origin: Origin) {
    origin::resume(origin);
    QUEUE.with(|queue| {
        queue.slice.set(None);
        if queue.later.borrow().get(&origin).is_none_or(VecDeque::is_empty) {
            queue.later.borrow_mut().remove(&origin);
            return;
        }
        // Set the timer first, so that the remaining tasks still run if one of them panics and aborts.
        timers::set_timeout(&queue.run_later, timers::TICK, origin);
        while !queue.is_slice_over() {
            let job = queue.later.borrow_mut().get_mut(&origin).and_then(VecDeque::pop_front);
            let Some(job) = job else { break };
            Ambient::reset();
            queue.run(job);
        }
    });
}

/// Spawns `future` as a task. It is not polled before this function returns.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    let future: BoxFuture = Box::pin(future);
    Arc::new(Job { future: Mutex::new(Some(future)), is_queued: AtomicBool::new(false) }).wake();
}

type BoxFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

struct Job {
    /// `None` while it is being polled, and after it has finished.
    future: Mutex<Option<BoxFuture>>,
    is_queued: AtomicBool,
}

impl Job {
    fn poll(self: Arc<Self>) {
        self.is_queued.store(false, Ordering::Relaxed);
        let Some(mut future) = self.swap(None) else { return };
        let waker = Waker::from(Arc::clone(&self));
        contain(|| {
            if future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                self.swap(Some(future));
            }
        });
    }

    fn swap(&self, future: Option<BoxFuture>) -> Option<BoxFuture> {
        mem::replace(&mut *self.future.lock().unwrap_or_else(PoisonError::into_inner), future)
    }
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::Relaxed) {
            QUEUE.with(|queue| queue.push(self));
        }
    }

    fn wake_by_ref(self: &Arc<Self>) {
        Arc::clone(self).wake();
    }
}
