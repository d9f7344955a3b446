//! Futures, wakers and threads that the checks use.

use std::future::{pending, poll_fn};
use std::panic::Location;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use super::check::{Outcome, Reason};
use crate::{Panic, Runtime, RuntimeExt, Task};

/// Longer than any step of a check takes, and shorter than the suite's time limit.
pub(super) const LONG: Duration = Duration::from_secs(5);

/// Longer than any check runs.
pub(super) const HOUR: Duration = Duration::from_hours(1);

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Waits until `holds` returns true. Fails after [`LONG`] on the runtime's clock.
#[track_caller]
pub(super) fn eventually<R: Runtime>(
    rt: &R,
    what: &'static str,
    mut holds: impl FnMut() -> bool + Send,
) -> impl Future<Output = Outcome> + Send {
    let caller = Location::caller();
    async move {
        let end = rt.now() + LONG;
        while !holds() {
            if rt.now() >= end {
                return Err(Reason::at(caller, format_args!("timed out waiting until {what}")));
            }
            rt.sleep(ms(1)).await;
        }
        Ok(())
    }
}

/// Polls `future` once, with the waker of the current task.
pub(super) async fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    poll_fn(|cx| Poll::Ready(Pin::new(&mut *future).poll(cx))).await
}

/// Polls `future` once, with a waker that counts its wakeups in `wakes`.
pub(super) fn poll_with<F: Future + ?Sized>(
    future: Pin<&mut F>,
    wakes: &Arc<Wakes>,
) -> Poll<F::Output> {
    let waker = Waker::from(Arc::clone(wakes));
    future.poll(&mut Context::from_waker(&waker))
}

/// A waker that counts its wakeups.
#[derive(Debug, Default)]
pub(super) struct Wakes(AtomicUsize);

impl Wakes {
    pub(super) fn new() -> Arc<Self> {
        Arc::default()
    }

    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Blocks the current thread until `future` is ready, without a runtime.
pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// A running thread outside the runtime.
pub(super) struct Foreign<T>(thread::JoinHandle<T>);

impl<T: Send + 'static> Foreign<T> {
    pub(super) fn start(f: impl FnOnce() -> T + Send + 'static) -> Outcome<Self> {
        match thread::Builder::new().spawn(f) {
            Ok(thread) => Ok(Self(thread)),
            Err(error) => Err(Reason::new(format_args!("could not start a thread: {error}"))),
        }
    }

    /// Waits for the thread to finish. Checks call this inside a poll, so that the order of events is deterministic in
    /// a simulation.
    #[track_caller]
    pub(super) fn join(self) -> Outcome<T> {
        let panic = |payload| format!("a foreign thread panicked: {}", Panic::new(payload));
        let place = Location::caller();
        self.0.join().map_err(|payload| Reason::at(place, panic(payload)))
    }
}

/// Runs `f` on a thread outside the runtime and waits for its result.
#[track_caller]
pub(super) fn on_foreign_thread<T: Send + 'static>(
    f: impl FnOnce() -> T + Send + 'static,
) -> Outcome<T> {
    Foreign::start(f)?.join()
}

/// Locks state that is shared within a check. Poisoning is ignored, because the panic that caused it was either
/// intentional or has already failed the check.
pub(super) fn lock<T: ?Sized>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A task that owns `held` and never ends. It has been polled when this returns.
pub(super) async fn endless<R: Runtime>(rt: &R, held: impl Send + 'static) -> Task<()> {
    let started = Gate::default();
    let task = rt.spawn({
        let started = started.clone();
        async move {
            let _held = held;
            started.open();
            pending::<()>().await;
        }
    });
    started.passed().await;
    task
}

/// A value that a future or closure owns. It records when it is dropped.
#[derive(Debug)]
pub(super) struct Held {
    dropped: Arc<AtomicBool>,
    slow: bool,
}

impl Held {
    /// Returns the value, and a function that says whether it has been dropped.
    pub(super) fn new() -> (Self, impl Fn() -> bool + Clone + Send + Sync) {
        Self::with_destructor(false)
    }

    /// Like [`new`](Self::new), but with a slow destructor. This gives other threads time to notice a result that was
    /// published before the value was dropped.
    pub(super) fn slow() -> (Self, impl Fn() -> bool + Clone + Send + Sync) {
        Self::with_destructor(true)
    }

    fn with_destructor(slow: bool) -> (Self, impl Fn() -> bool + Clone + Send + Sync) {
        let dropped = Arc::new(AtomicBool::new(false));
        (Self { dropped: Arc::clone(&dropped), slow }, move || dropped.load(Ordering::SeqCst))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.slow {
            // Park rather than yield in a loop, which could take seconds if many threads are runnable.
            thread::park_timeout(ms(1));
        }
        self.dropped.store(true, Ordering::SeqCst);
    }
}

/// An event that happens once. Any number of tasks can wait for it.
#[derive(Clone, Debug, Default)]
pub(super) struct Gate(Arc<Mutex<Inside>>);

#[derive(Debug, Default)]
struct Inside {
    open: bool,
    waiting: Vec<Waker>,
}

impl Gate {
    pub(super) fn open(&self) {
        let mut inside = lock(&self.0);
        inside.open = true;
        let waiting = std::mem::take(&mut inside.waiting);
        drop(inside);
        waiting.into_iter().for_each(Waker::wake);
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.0).open
    }

    pub(super) async fn passed(&self) {
        poll_fn(|cx| {
            let waker = cx.waker().clone();
            let mut inside = lock(&self.0);
            if inside.open {
                return Poll::Ready(());
            }
            // A second poll adds a second waker. That is harmless, because every gate opens soon.
            inside.waiting.push(waker);
            Poll::Pending
        })
        .await;
    }
}
