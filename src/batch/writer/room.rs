//! Decides whether a writer has room for an item, and which waiting put gets it.
//!
//! Free room is reserved for the first waiting puts before they run. So later puts can't overtake
//! them, and a put that is no longer polled blocks only the room for its own item.

use std::task::Waker;

use crate::sync::{Numbered, Wakes};

/// A number of items, and their total weight.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) items: usize,
    /// Wider than an item's weight, so that no sum overflows.
    pub(super) weight: u128,
}

impl Load {
    #[inline]
    pub(super) const fn of_item(weight: usize) -> Self {
        Self { items: 1, weight: weight as u128 }
    }

    pub(super) fn limit(items: usize, weight: Option<usize>) -> Self {
        Self { items, weight: weight.map_or(u128::MAX, |weight| weight as u128) }
    }

    #[inline]
    pub(super) const fn plus(self, other: Self) -> Self {
        Self { items: self.items + other.items, weight: self.weight + other.weight }
    }

    #[inline]
    pub(super) const fn minus(self, other: Self) -> Self {
        Self { items: self.items - other.items, weight: self.weight - other.weight }
    }

    #[inline]
    pub(super) const fn reaches(self, limit: Self) -> bool {
        self.items >= limit.items || self.weight >= limit.weight
    }

    #[inline]
    pub(super) const fn exceeds(self, limit: Self) -> bool {
        self.items > limit.items || self.weight > limit.weight
    }
}

struct WaitingPut {
    load: Load,
    /// `None` for a `write`, whose item the writer accepts without waking the caller.
    waker: Option<Waker>,
}

pub(super) struct Room {
    limit: Load,
    pending: Load,
    /// The room of puts that have left `waiting`, but haven't run yet.
    reserved: Load,
    /// Empty unless all room is pending or reserved.
    waiting: Numbered<WaitingPut>,
}

impl Room {
    pub(super) fn new(limit: Load) -> Self {
        Self {
            limit,
            pending: Load::default(),
            reserved: Load::default(),
            waiting: Numbered::new(),
        }
    }

    pub(super) const fn pending(&self) -> usize {
        self.pending.items
    }

    /// Returns whether the pending items reach `load`.
    #[inline]
    pub(super) const fn reaches(&self, load: Load) -> bool {
        self.pending.reaches(load)
    }

    /// Returns whether all room is pending or reserved.
    #[inline]
    pub(super) const fn is_used_up(&self) -> bool {
        self.pending.plus(self.reserved).reaches(self.limit)
    }

    pub(super) const fn is_half_used(&self) -> bool {
        self.pending.items >= self.limit.items.div_ceil(2)
            || self.pending.weight >= self.limit.weight.div_ceil(2)
    }

    /// Returns whether there is room for a put. It has a `place` if it has waited.
    #[inline]
    pub(super) fn admits(&self, place: Option<u64>) -> bool {
        match place {
            None => !self.is_used_up(),
            Some(place) => self.waiting.get(place).is_none(),
        }
    }

    /// Adds the item of a put that is [admitted](Self::admits).
    #[inline]
    pub(super) const fn occupy(&mut self, place: Option<u64>, load: Load) {
        if place.is_some() {
            self.reserved = self.reserved.minus(load);
        }
        self.pending = self.pending.plus(load);
    }

    /// Queues a put, or updates its waker. Drop the returned waker outside the lock.
    pub(super) fn wait(
        &mut self,
        place: &mut Option<u64>,
        load: Load,
        waker: Waker,
    ) -> Option<Waker> {
        if let Some(known) = place.and_then(|place| self.waiting.get_mut(place)) {
            return known.waker.replace(waker);
        }
        *place = Some(self.enqueue(load, Some(waker)));
        None
    }

    /// Queues a put or a write, and returns its place. Places rise.
    pub(super) fn enqueue(&mut self, load: Load, waker: Option<Waker>) -> u64 {
        self.waiting.insert(WaitingPut { load, waker })
    }

    /// Removes a put that has waited, and passes its room on. Drop the returned waker outside the
    /// lock.
    pub(super) fn leave(&mut self, place: u64, load: Load, wakes: &mut Wakes) -> Option<Waker> {
        if let Some(put) = self.waiting.remove(place) {
            return put.waker;
        }
        self.reserved = self.reserved.minus(load);
        self.serve(wakes);
        None
    }

    /// Frees the room of items that have ended.
    pub(super) fn release(&mut self, load: Load, wakes: &mut Wakes) {
        self.pending = self.pending.minus(load);
        self.serve(wakes);
    }

    /// Wakes all waiting puts, which then find that the writer is closed.
    pub(super) fn wake_all(&mut self, wakes: &mut Wakes) {
        while self.serve_first(wakes) {}
    }

    fn serve(&mut self, wakes: &mut Wakes) {
        while !self.is_used_up() && self.serve_first(wakes) {}
    }

    /// Reserves room for the first waiting put, and returns whether there was one.
    fn serve_first(&mut self, wakes: &mut Wakes) -> bool {
        let first = self.waiting.first().map(|(place, _)| place);
        let Some(put) = first.and_then(|place| self.waiting.remove(place)) else { return false };

        self.reserved = self.reserved.plus(put.load);
        if let Some(waker) = put.waker {
            wakes.push(waker);
        }
        true
    }
}
