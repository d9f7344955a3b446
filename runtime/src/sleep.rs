use std::pin::Pin;

use crate::Instant;

/// A timer: a future that is ready once the runtime's clock has reached its deadline.
///
/// Once it has completed, call [`reset`](Self::reset) before polling it again. Without a reset the result of another
/// poll differs between runtimes.
///
/// # For adapters
///
/// - When the future is ready, `rt.now() >= deadline` holds, always.
/// - The timer wakes the waker from the most recent poll, whichever task or thread that was on.
/// - A timer whose deadline is in the past is ready on its first poll. If the deadline has only just passed, the timer
///   may become ready on the next tick instead (1 ms on tokio).
/// - A deadline that the timer can't represent is never reached.
/// - Dropping the timer leaves nothing registered.
/// - After the runtime has shut down, the timer stays pending.
///
/// # Cancel safety
///
/// Cancel safe: dropping a sleep loses nothing.
#[doc(alias = "timer")]
#[must_use = "a sleep does nothing unless it is polled"]
pub trait Sleep: Future<Output = ()> + Send + 'static {
    /// Changes the deadline to an earlier or later one, even after the sleep has completed.
    ///
    /// Poll the sleep again after moving the deadline to an earlier time, or the task may be woken
    /// only at the old deadline. For a later deadline no poll is needed.
    fn reset(self: Pin<&mut Self>, deadline: Instant);

    /// Returns whether the timer will never fire because its runtime has shut down. Default:
    /// `false`, for an adapter that can't tell.
    ///
    /// An adapter may report it before the first poll, but needn't until one has returned `Pending`.
    ///
    /// Policies use this to log a warning. They ask on every wait, so it must be cheap.
    #[inline]
    fn is_orphaned(&self) -> bool {
        false
    }
}

impl<S: Sleep + ?Sized> Sleep for Pin<Box<S>> {
    fn reset(self: Pin<&mut Self>, deadline: Instant) {
        self.get_mut().as_mut().reset(deadline);
    }

    fn is_orphaned(&self) -> bool {
        (**self).is_orphaned()
    }
}
