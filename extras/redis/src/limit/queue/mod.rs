//! The FIFO queue of a limiter, whose first waiter deals with the server for all of them.
//!
//! A future can stay alive without being polled, as in `buffered` while the loop's body runs. If it
//! kept its turn, no other call could proceed, not even one that the body awaits. So a first waiter
//! that ignores a wakeup is passed over, provided that a later one is being polled.
//!
//! Only the turn moves. A waiter takes its tokens or permits itself, while it is being polled.
//!
//! If an idle waiter were served instead, its tokens would later be spent in one burst, and other
//! instances would go without. It gets about 100 ms before it is passed over, so that a busy
//! machine keeps FIFO order.

mod state;
mod watcher;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use mtaio::limit::AcquireError;
use mtaio::time::until_deadline;
use mtaio_runtime::{Ambient, DynRuntime, Runtime};
use parking_lot::Mutex;

use self::state::{State, Wakers, Watch};

pub(super) struct Queue {
    rt: DynRuntime,
    /// Nothing else is locked under this lock. Wakers are user code, so they are cloned, woken and
    /// dropped outside it.
    state: Mutex<State>,
}

impl Queue {
    pub(super) fn new(rt: &DynRuntime) -> Arc<Self> {
        Arc::new(Self { rt: rt.clone(), state: Mutex::default() })
    }

    pub(super) fn join(self: &Arc<Self>, weight: u32) -> Place<'_> {
        Place { queue: self, ticket: self.state.lock().join(weight) }
    }

    /// The waiter whose turn it is.
    pub(super) fn first(&self) -> Option<Ticket> {
        self.state.lock().first()
    }

    /// The number of waiters, including those that were passed over.
    pub(super) fn waiting(&self) -> u64 {
        self.state.lock().waiting() as u64
    }

    /// The total weight of the waiters that were passed over. Nothing is requested for them.
    pub(super) fn idle_weight(&self) -> u64 {
        self.state.lock().idle_weight()
    }

    pub(super) fn wake_first(&self) {
        let wakers = self.state.lock().wake_first();
        wake(wakers);
    }
}

/// The first waiter's work is polled with this waker, so that the queue knows when a poll is due.
impl Wake for Queue {
    fn wake(self: Arc<Self>) {
        self.wake_first();
    }
}

/// Identifies a waiter. Earlier waiters have lower tickets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// A waiter's place in the queue, which it leaves on drop.
pub(super) struct Place<'a> {
    queue: &'a Arc<Queue>,
    pub(super) ticket: Ticket,
}

impl Place<'_> {
    /// Waits until this waiter is the first, or until the inherited deadline.
    pub(super) async fn turn(&self) -> Result<(), AcquireError> {
        until_deadline(&self.queue.rt, poll_fn(|cx| self.poll_turn(cx))).await?
    }

    fn poll_turn(&self, cx: &Context<'_>) -> Poll<Result<(), AcquireError>> {
        let Self { queue, ticket } = *self;
        let deadline = Ambient::current().deadline();
        let is_expired = deadline.is_some_and(|deadline| deadline <= queue.rt.now());
        let mut waker = Some(cx.waker().clone());

        let mut state = queue.state.lock();
        if !is_expired {
            state.rejoin(ticket);
        }
        if state.begin_poll(ticket, &mut waker) {
            return Poll::Ready(Ok(()));
        }
        state.register_behind(ticket, deadline, &mut waker);
        let needs_watcher = state.claim_watch();
        drop(state);

        if needs_watcher {
            watcher::spawn(queue);
        }
        // A runtime that drops new tasks may never fire the deadline's timer either.
        if needs_watcher && deadline.is_some() && queue.state.lock().watch == Watch::Lost {
            return Poll::Ready(Err(AcquireError::RuntimeGone));
        }
        Poll::Pending
    }

    /// Runs `work` during this waiter's turn. Returns `None` if the waiter was passed over.
    ///
    /// The turn never moves during a poll, so the work of two waiters can't overlap.
    pub(super) fn while_first<F: Future>(
        &self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = Option<F::Output>> {
        let Self { queue, ticket } = *self;
        let queue_waker = Waker::from(Arc::clone(queue));

        poll_fn(move |cx| {
            let mut waker = Some(cx.waker().clone());
            if !queue.state.lock().begin_poll(ticket, &mut waker) {
                return Poll::Ready(None);
            }

            let polled = work.as_mut().poll(&mut Context::from_waker(&queue_waker));
            if polled.is_pending() {
                let watcher = queue.state.lock().end_poll();
                wake([watcher, None]);
            }
            polled.map(Some)
        })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let now = self.queue.rt.now();
        let (_waiter, wakers) = self.queue.state.lock().leave(self.ticket, now);
        wake(wakers);
    }
}

fn wake(wakers: Wakers) {
    wakers.into_iter().flatten().for_each(Waker::wake);
}
