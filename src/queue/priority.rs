use std::cmp::Reverse;

use futures_util::TryFutureExt;

use super::channel::Channel;
use super::error::PutError;
use super::state::Store;
use crate::sync::Shrink;

/// A priority queue between tasks: the item with the highest priority is taken first, and among equal priorities the
/// oldest.
///
/// Priorities are ordered as in [`BinaryHeap`](std::collections::BinaryHeap). To take the lowest first, as with
/// deadlines, use [`Reverse(priority)`](std::cmp::Reverse).
///
/// Otherwise it behaves like a [`Queue`](super::Queue). Once queued, callers are served
/// [first in, first out](super#fairness): priorities order items, not callers.
///
/// # Examples
///
/// ```
/// use mtaio::queue::PriorityQueue;
///
/// #[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
/// enum Urgency { Low, High }
///
/// # mtaio_sim::Sim::run(0, |_rt| async move {
/// let queue = PriorityQueue::unbounded();
/// queue.put(Urgency::Low, "sweep").await?;
/// queue.put(Urgency::High, "put out the fire").await?;
/// queue.put(Urgency::High, "call for help").await?;
///
/// assert_eq!(queue.get().await, Ok((Urgency::High, "put out the fire")));
/// assert_eq!(queue.get().await, Ok((Urgency::High, "call for help")));
/// assert_eq!(queue.get().await, Ok((Urgency::Low, "sweep")));
/// # Ok::<(), mtaio::queue::PutError<(Urgency, &str)>>(())
/// # }).unwrap();
/// ```
///
/// # Panics
///
/// Priorities are compared under the queue's lock, so an [`Ord`] implementation that uses the queue deadlocks or
/// panics. If a comparison panics, no items are lost, except those already taken by an interrupted batch. However, some
/// items may come out in the wrong order, and one waiting caller may miss its wake-up.
#[doc(alias = "heap")]
pub type PriorityQueue<P, T> = Channel<Ranked<P, T>>;

impl<P: Ord, T> PriorityQueue<P, T> {
    /// Puts `item` into the queue. Waits while the queue is full.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::cmp::Reverse;
    /// use mtaio::queue::PriorityQueue;
    ///
    /// # mtaio_sim::Sim::run(0, |_rt| async move {
    /// // With `Reverse`, the lowest number comes first.
    /// let tickets = PriorityQueue::bounded(100)?;
    /// tickets.put(Reverse(3), "typo").await?;
    /// tickets.put(Reverse(1), "outage").await?;
    /// assert_eq!(tickets.get().await?, (Reverse(1), "outage"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`Queue::put`](super::Queue::put).
    ///
    /// # Cancel safety
    ///
    /// The same as [`Queue::put`](super::Queue::put).
    #[inline]
    pub fn put(
        &self,
        priority: P,
        item: T,
    ) -> impl Future<Output = Result<(), PutError<(P, T)>>> + Unpin {
        self.put_item((priority, item)).map_ok(drop)
    }

    /// Puts `item` into the queue like [`put`](Self::put), but without waiting.
    ///
    /// # Errors
    ///
    /// [`PutError`], with the item, if `put` would wait or the queue is closed.
    #[inline]
    pub fn try_put(&self, priority: P, item: T) -> Result<(), PutError<(P, T)>> {
        self.try_put_item((priority, item)).map(drop)
    }
}

/// The items of a [`PriorityQueue`](super::PriorityQueue), the highest priority first.
///
/// This is a binary heap. Unlike the standard library's, it guarantees that no item is lost if a comparison panics.
#[doc(hidden)]
pub struct Ranked<P, T> {
    items: Vec<(Rank<P>, T)>,
    /// The number of items that were pushed.
    pushed: u64,
}

/// A priority and the item's sequence number. Among equal priorities, the oldest item ranks highest.
type Rank<P> = (P, Reverse<u64>);

impl<P: Ord, T> Store for Ranked<P, T> {
    type Item = (P, T);

    const NAME: &'static str = "PriorityQueue";

    const EMPTY: Self = Self { items: Vec::new(), pushed: 0 };

    fn push(&mut self, (priority, item): (P, T)) {
        self.items.push(((priority, Reverse(self.pushed)), item));
        self.pushed += 1;
        let mut at = self.items.len() - 1;
        while at > 0 {
            let parent = (at - 1) / 2;
            // Use `Ord` explicitly. The operators use `PartialOrd`, which can disagree with it, for example for floats.
            if self.items[at].0.cmp(&self.items[parent].0).is_le() {
                return;
            }
            self.items.swap(at, parent);
            at = parent;
        }
    }

    fn pop(&mut self) -> Option<(P, T)> {
        self.items.shrink_after_peak();
        let last = self.items.len().checked_sub(1)?;
        self.items.swap(0, last);
        let rest = &mut self.items[..last];
        let mut at = 0;
        // Sift down until no child is greater.
        loop {
            let children = 2 * at + 1..last.min(2 * at + 3);
            let Some(child) = children.max_by_key(|&child| &rest[child].0) else { break };
            if rest[child].0.cmp(&rest[at].0).is_le() {
                break;
            }
            rest.swap(at, child);
            at = child;
        }
        self.items.pop().map(|((priority, _), item)| (priority, item))
    }

    fn len(&self) -> usize {
        self.items.len()
    }
}
