use std::fmt;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use crate::{Coop, DynRuntime, Instant, Runtime, Sleep};

/// A timer of any runtime, to store in a struct or to await in a future that has to be `Sync`.
///
/// Like `tokio::time::Sleep`, it is `Send`, `Sync` and `Debug`, and stays ready once it has
/// completed. It is also `Unpin`, since it keeps the runtime's timer on the heap. It ignores the
/// inherited deadline.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// # use mtaio_runtime as mtaio;
/// use mtaio::{DynSleep, Runtime};
///
/// const MAX_IDLE: Duration = Duration::from_secs(30);
///
/// #[derive(Debug)]
/// struct Connection {
///     idle: DynSleep,
/// }
///
/// impl Connection {
///     fn new(rt: &impl Runtime) -> Self {
///         Self { idle: DynSleep::new(rt, MAX_IDLE) }
///     }
///
///     fn on_message(&mut self, rt: &impl Runtime) {
///         self.idle.reset(rt.now() + MAX_IDLE);
///     }
/// }
/// ```
///
/// # Cancel safety
///
/// Cancel safe: dropping a sleep loses nothing.
#[doc(alias = "timer")]
#[must_use = "a sleep does nothing unless it is polled"]
pub struct DynSleep {
    /// The mutex only makes the timer `Sync`.
    timer: Mutex<Pin<Box<dyn Sleep>>>,
    deadline: Instant,
    has_completed: bool,
    /// The waiting task. A runtime's timer doesn't have to notice an earlier deadline until it is
    /// polled again.
    waker: Option<Waker>,
    coop: Coop,
}

impl DynSleep {
    /// Creates a timer that is ready `duration` after this call.
    pub fn new(rt: &impl Runtime, duration: Duration) -> Self {
        Self::until(rt, rt.now().saturating_add(duration))
    }

    /// Creates a timer that is ready at `deadline`.
    pub fn until(rt: &impl Runtime, deadline: Instant) -> Self {
        let timer = Mutex::new(DynRuntime::new(rt).sleep_until(deadline));
        Self { timer, deadline, has_completed: false, waker: None, coop: Coop::new() }
    }

    /// Returns the instant at which the timer is ready.
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Changes the deadline, even after the timer has completed.
    ///
    /// A task that is waiting for the timer follows the new deadline, whether it is earlier or later.
    pub fn reset(&mut self, deadline: Instant) {
        let is_earlier = deadline < self.deadline;
        self.deadline = deadline;
        self.has_completed = false;
        self.timer().reset(deadline);

        if let Some(waker) = self.waker.take_if(|_| is_earlier) {
            waker.wake();
        }
    }

    fn timer(&mut self) -> Pin<&mut dyn Sleep> {
        self.timer.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut()
    }
}

impl Future for DynSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_completed {
            // A loop that never resets the timer must not starve other tasks.
            ready!(self.coop.poll_proceed(cx));
            self.coop.next();
            return Poll::Ready(());
        }

        if self.timer().poll(cx).is_ready() {
            self.has_completed = true;
            self.waker = None;
            return Poll::Ready(());
        }

        match &mut self.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => self.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

impl Sleep for DynSleep {
    fn reset(self: Pin<&mut Self>, deadline: Instant) {
        Self::reset(self.get_mut(), deadline);
    }

    fn is_orphaned(&self) -> bool {
        self.timer.lock().unwrap_or_else(PoisonError::into_inner).is_orphaned()
    }
}

impl fmt::Debug for DynSleep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DynSleep").field("deadline", &self.deadline).finish_non_exhaustive()
    }
}
