//! Tools to observe futures.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use event_listener::Event;
use mtaio_runtime::{Runtime, RuntimeExt};

use super::waker_fn;

/// Waits on the runtime's clock until `holds` returns `true`. Fails if it never does.
#[track_caller]
pub fn eventually<R: Runtime>(
    rt: &R,
    what: &'static str,
    mut holds: impl FnMut() -> bool,
) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    let rt = rt.clone();
    async move {
        let end = rt.now() + super::LONG;
        while !holds() {
            assert!(rt.now() < end, "{caller}: timed out waiting until {what}");
            rt.sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Polls once, with the waker of the current task.
pub async fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    poll_fn(|cx| Poll::Ready(Pin::new(&mut *future).poll(cx))).await
}

/// Blocks the thread until a future completes, without a runtime.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let thread = thread::current();
    let waker = waker_fn(move || thread.unpark());
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// A value that shows when it is dropped.
#[derive(Debug)]
pub struct Held(Arc<AtomicBool>);

impl Held {
    /// Creates a value, and a function that returns whether it has been dropped.
    pub fn new() -> (Self, impl Fn() -> bool + Clone + Send + Sync + use<>) {
        let dropped = Arc::new(AtomicBool::new(false));
        (Self(Arc::clone(&dropped)), move || dropped.load(Ordering::SeqCst))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// A value that panics with its text when it is dropped.
#[derive(Debug)]
pub struct Bomb(pub &'static str);

impl Drop for Bomb {
    fn drop(&mut self) {
        panic!("{}", self.0);
    }
}

/// A gate that can be opened once.
#[derive(Clone, Debug, Default)]
pub struct Gate(Arc<Inside>);

#[derive(Debug, Default)]
struct Inside {
    open: AtomicBool,
    opened: Event,
}

impl Gate {
    pub fn open(&self) {
        self.0.open.store(true, Ordering::SeqCst);
        self.0.opened.notify(usize::MAX);
    }

    pub fn is_open(&self) -> bool {
        self.0.open.load(Ordering::SeqCst)
    }

    pub async fn passed(&self) {
        while !self.is_open() {
            let opened = self.0.opened.listen();
            if !self.is_open() {
                opened.await;
            }
        }
    }
}
