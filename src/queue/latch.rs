use std::sync::Mutex;

use crate::macros::debug_shows;
use crate::sync::{Line, Waiter, lock, update};

/// A countdown latch, which opens permanently when its count reaches 0.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
/// use mtaio::RuntimeExt;
/// use mtaio::queue::Latch;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let ready = Arc::new(Latch::new(3));
/// for _ in 0..3 {
///     let ready = Arc::clone(&ready);
///     rt.spawn(async move { ready.count_down() }).detach();
/// }
/// ready.wait().await;
/// assert!(ready.is_open());
/// # });
/// ```
#[doc(alias = "barrier")]
#[doc(alias = "WaitGroup")]
#[doc(alias = "CountDownLatch")]
pub struct Latch {
    state: Mutex<State>,
}

struct State {
    remaining: usize,
    /// The waiters, which are all woken when the latch opens.
    line: Line,
}

impl Latch {
    /// Creates a latch that opens after `count` countdowns. If `count` is 0, it starts open.
    pub const fn new(count: usize) -> Self {
        Self { state: Mutex::new(State { remaining: count, line: Line::new() }) }
    }

    /// Counts down by 1. Does nothing if the latch is open.
    pub fn count_down(&self) {
        self.count_down_by(1);
    }

    /// Counts down by `n`, saturating at 0.
    pub fn count_down_by(&self, n: usize) {
        update(&self.state, |state, wakes| {
            state.remaining = state.remaining.saturating_sub(n);
            if state.remaining == 0 {
                state.line.end(wakes);
            }
        });
    }

    /// Waits until the latch is open.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::queue::Latch;
    /// use mtaio::time::timeout;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let caches_warm = Latch::new(2);
    /// caches_warm.count_down();
    /// assert!(timeout(&rt, Duration::from_secs(5), caches_warm.wait()).await.is_err());
    ///
    /// // The latch stays open, so a late caller doesn't wait.
    /// caches_warm.count_down();
    /// assert!(timeout(&rt, Duration::from_secs(5), caches_warm.wait()).await.is_ok());
    /// # });
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future has no effect on the latch.
    pub fn wait(&self) -> impl Future<Output = ()> + Unpin {
        let waiter = Waiter::new(&self.state, |state| &mut state.line);
        waiter.until(|state, _, _| (state.remaining == 0).then_some(()))
    }

    /// Returns whether the latch is open.
    pub fn is_open(&self) -> bool {
        self.remaining() == 0
    }

    /// Returns the remaining count.
    pub fn remaining(&self) -> usize {
        lock(&self.state).remaining
    }
}

debug_shows! { [] Latch[] { remaining: remaining() } }
