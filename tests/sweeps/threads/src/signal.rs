use std::mem;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// Passes a wake-up on to one waiter.
///
/// It uses a real mutex, because waking must not switch threads: `event-listener` wakes while it
/// holds a real mutex of its own.
#[derive(Default)]
pub(crate) struct Signal(Mutex<State>);

#[derive(Default)]
struct State {
    is_set: bool,
    waiter: Option<Waker>,
}

impl Signal {
    /// Waits for the signal, and resets it.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        // Dropping a waker may switch threads, so the old one outlives the lock.
        let old = mem::take(&mut *self.0.lock().unwrap());
        if old.is_set {
            return Poll::Ready(());
        }

        self.0.lock().unwrap().waiter = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let set = State { is_set: true, waiter: None };
        let old = mem::replace(&mut *self.0.lock().unwrap(), set);
        if let Some(waiter) = old.waiter {
            waiter.wake();
        }
    }
}
