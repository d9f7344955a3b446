use super::error::{Closed, PutError, TaskDoneError};
use super::overflow::Overflow;
use crate::sync::{Line, Wakes};

/// Holds the items of a queue, and decides which one comes out next.
#[allow(clippy::len_without_is_empty, reason = "its methods are internal")]
pub trait Store {
    /// The type of the items.
    type Item;

    #[doc(hidden)]
    const NAME: &'static str;

    /// A store without items.
    #[doc(hidden)]
    const EMPTY: Self;

    #[doc(hidden)]
    fn push(&mut self, item: Self::Item);

    #[doc(hidden)]
    fn pop(&mut self) -> Option<Self::Item>;

    #[doc(hidden)]
    fn len(&self) -> usize;
}

/// The part of a queue that is behind its lock: the items and three wait queues.
///
/// A getter's turn is a claim to one item, whichever is next when the getter is polled. A putter's turn is room for one
/// item. Later callers therefore can't jump the queue: while a getter is waiting, all items are claimed, and while a
/// putter is waiting, all room is used or reserved.
///
/// Closing the queue clears the waiting getters and putters, and their turns. Callers of `join` keep waiting.
///
/// Wakers are collected in `wakes`, to be woken outside the lock. If the caller has to wait, `put` hands the item back,
/// and the other methods return `None`.
pub(super) struct State<S> {
    pub(super) store: S,
    pub(super) overflow: Overflow,
    pub(super) is_closed: bool,
    taken: u64,
    /// The number of taken items that were reported done.
    done: u64,
    pub(super) dropped: u64,
    rejected: u64,
    pub(super) putters: Line,
    pub(super) getters: Line,
    pub(super) joiners: Line,
}

/// A snapshot of a queue.
///
/// `==` ignores `taken` and `rejected`, so a queue that is idle and has lost nothing equals the
/// default.
#[derive(Clone, Copy, Debug, Default, Eq)]
#[non_exhaustive]
pub struct QueueStats {
    /// The number of items in the queue.
    pub len: usize,
    /// The number of items that were taken and not reported done.
    pub in_work: usize,
    /// The number of puts waiting for room.
    pub waiting_puts: usize,
    /// The number of gets waiting for an item.
    pub waiting_gets: usize,
    /// The number of items that were dropped because the queue was full.
    pub dropped: u64,
    /// The number of items that were taken.
    pub taken: u64,
    /// The number of puts that [`Overflow::Error`] rejected.
    pub rejected: u64,
}

impl PartialEq for QueueStats {
    fn eq(&self, other: &Self) -> bool {
        let compared =
            |it: &Self| (it.len, it.in_work, it.waiting_puts, it.waiting_gets, it.dropped);
        compared(self) == compared(other)
    }
}

/// The result of a put: the item that was dropped because of overflow, if any.
pub(super) type PutResult<T> = Result<Option<T>, PutError<T>>;

impl<S: Store> State<S> {
    pub(super) const fn new(store: S, overflow: Overflow) -> Self {
        Self {
            store,
            overflow,
            is_closed: false,
            taken: 0,
            done: 0,
            dropped: 0,
            rejected: 0,
            putters: Line::new(),
            getters: Line::new(),
            joiners: Line::new(),
        }
    }

    // Always inlined, like `get`, because each function call would copy the item.
    #[inline(always)]
    pub(super) fn put(
        &mut self,
        place: &mut Option<u64>,
        item: S::Item,
        wakes: &mut Wakes,
    ) -> Result<PutResult<S::Item>, S::Item> {
        let has_room = self.has_room();
        if self.is_closed || !self.putters.take_turn(place, has_room) {
            return self.put_without_room(item);
        }
        self.store.push(item);
        self.getters.call_many(1, wakes);
        Ok(Ok(None))
    }

    #[cold]
    fn put_without_room(&mut self, item: S::Item) -> Result<PutResult<S::Item>, S::Item> {
        if self.is_closed {
            return Ok(Err(PutError::Closed(item)));
        }
        let dropped = match self.overflow {
            Overflow::Block(_) => return Err(item),
            Overflow::Error(_) => {
                self.rejected += 1;
                return Ok(Err(PutError::Full(item)));
            }
            Overflow::DropNewest(_) => Some(item),
            Overflow::DropOldest(_) | Overflow::Latest => {
                let oldest = self.store.pop();
                self.store.push(item);
                oldest
            }
        };
        self.dropped += 1;
        Ok(Ok(dropped))
    }

    #[inline(always)]
    pub(super) fn get(
        &mut self,
        place: &mut Option<u64>,
        wakes: &mut Wakes,
    ) -> Option<Result<S::Item, Closed>> {
        if self.is_closed {
            *place = None;
        }
        let is_free = self.unclaimed() > 0;
        if !self.getters.has_turn(*place, is_free) {
            return self.is_closed.then_some(Err(Closed));
        }
        // If an `Ord` panics here, the getter keeps its turn.
        let item = self.store.pop();
        self.getters.take_turn(place, is_free);
        // `Fanout::wake_readers` grants turns without an item, just to wake readers. The turn has been consumed, so the
        // reader can wait again.
        let item = item?;
        self.taken += 1;
        self.putters.call_many(1, wakes);
        Some(Ok(item))
    }

    /// Like [`get`](Self::get), but appends up to `max` unclaimed items to `batch`.
    pub(super) fn get_many(
        &mut self,
        place: &mut Option<u64>,
        max: usize,
        batch: &mut Vec<S::Item>,
        wakes: &mut Wakes,
    ) -> Option<Result<usize, Closed>> {
        if max == 0 {
            return Some(Ok(0));
        }
        if self.is_closed {
            *place = None;
        }
        let is_free = self.unclaimed() > 0;
        if !self.getters.take_turn(place, is_free) {
            return self.is_closed.then_some(Err(Closed));
        }
        let count = self.unclaimed().min(max);
        batch.extend((0..count).map_while(|_| self.store.pop()));
        self.taken += count as u64;
        // Do this last. If an `Ord` panicked after turns were granted, those putters would never be woken.
        self.putters.call_many(count, wakes);
        Some(Ok(count))
    }

    pub(super) fn task_done(&mut self, wakes: &mut Wakes) -> Result<(), TaskDoneError> {
        if self.done == self.taken {
            return Err(TaskDoneError);
        }

        self.done += 1;
        if self.is_all_done() {
            // Ending the waits now ensures that they complete even if more items are put before the joiners are polled.
            self.joiners.end(wakes);
        }
        Ok(())
    }

    pub(super) fn join(&mut self, place: Option<u64>) -> Option<()> {
        (self.is_all_done() || self.joiners.has_ended(place)).then_some(())
    }

    /// Whether every item that was put has been taken and reported done.
    fn is_all_done(&self) -> bool {
        self.done == self.taken && self.store.len() == 0
    }

    pub(super) fn close(&mut self, wakes: &mut Wakes) {
        self.is_closed = true;
        self.putters.end(wakes);
        self.getters.end(wakes);
    }

    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.room() > 0
    }

    /// The room that is not reserved for a putter.
    #[inline]
    pub(super) fn room(&self) -> usize {
        self.overflow.capacity().saturating_sub(self.store.len() + self.putters.turns())
    }

    pub(super) fn stats(&self) -> QueueStats {
        QueueStats {
            len: self.store.len(),
            in_work: usize::try_from(self.taken - self.done).unwrap_or(usize::MAX),
            waiting_puts: self.putters.waiting(),
            waiting_gets: self.getters.waiting(),
            dropped: self.dropped,
            taken: self.taken,
            rejected: self.rejected,
        }
    }

    /// The number of items that are not reserved for a getter.
    #[inline]
    fn unclaimed(&self) -> usize {
        self.store.len().saturating_sub(self.getters.turns())
    }
}
