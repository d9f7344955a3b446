use futures_util::TryFutureExt;

use super::channel::Channel;
use super::error::PutError;
use super::state::Store;
use crate::sync::Shrink;

/// A LIFO queue between tasks: an async stack, from which the newest item is taken first.
///
/// Otherwise it behaves like a [`Queue`](super::Queue). Once queued, callers are served
/// [first in, first out](super#fairness).
///
/// # Examples
///
/// ```
/// use mtaio::queue::LifoQueue;
///
/// # mtaio_sim::Sim::run(0, |_rt| async move {
/// let idle = LifoQueue::unbounded().discard_on_drop();
/// for connection in ["first", "second", "third"] {
///     idle.put(connection).await?;
/// }
/// // The connection that was used last is the least likely to be stale.
/// assert_eq!(idle.get().await, Ok("third"));
/// assert_eq!(idle.get_batch(10).await.unwrap(), ["second", "first"]);
/// # Ok::<(), mtaio::queue::PutError<&str>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "stack")]
#[doc(alias = "LIFO")]
pub type LifoQueue<T> = Channel<Lifo<T>>;

impl<T> LifoQueue<T> {
    /// Puts `item` on top. Waits while the queue is full.
    ///
    /// # Errors
    ///
    /// The same as [`Queue::put`](super::Queue::put).
    ///
    /// # Cancel safety
    ///
    /// The same as [`Queue::put`](super::Queue::put).
    #[inline]
    pub fn put(&self, item: T) -> impl Future<Output = Result<(), PutError<T>>> + Unpin {
        self.put_item(item).map_ok(drop)
    }

    /// Puts `item` on top like [`put`](Self::put), but without waiting.
    ///
    /// # Errors
    ///
    /// [`PutError`], with the item, if `put` would wait or the queue is closed.
    #[inline]
    pub fn try_put(&self, item: T) -> Result<(), PutError<T>> {
        self.try_put_item(item).map(drop)
    }
}

/// The items of a [`LifoQueue`](super::LifoQueue), the newest first.
#[doc(hidden)]
pub struct Lifo<T>(Vec<T>);

impl<T> Store for Lifo<T> {
    type Item = T;

    const NAME: &'static str = "LifoQueue";

    const EMPTY: Self = Self(Vec::new());

    fn push(&mut self, item: T) {
        self.0.push(item);
    }

    fn pop(&mut self) -> Option<T> {
        self.0.shrink_after_peak();
        self.0.pop()
    }

    fn len(&self) -> usize {
        self.0.len()
    }
}
