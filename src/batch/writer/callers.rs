//! The writes and flushes that wait for pending items.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::error::WriteError;
use super::receipt::{Losses, Receipt};
use crate::sync::{Numbered, Wakes};

/// A caller is removed when it gets its result, or is cancelled.
#[derive(Default)]
pub(super) struct Callers {
    /// By ticket, which is also the order of their items. Those that wait for room come last.
    pub(super) writes: Numbered<WaitingWrite>,
    /// The errors that their callers haven't taken yet. A write that is in neither list has
    /// succeeded, so a success stores nothing.
    pub(super) errors: BTreeMap<u64, WriteError>,
    /// When the alarm of the writes rings, and the ticket of the write that has set it.
    pub(super) alarm: Option<(Instant, u64)>,
    pub(super) timer: Option<<DynRuntime as Runtime>::Sleep>,
    /// The tickets of the writes that the alarm wakes.
    covered: Range<u64>,
    /// By the number of the first item that they don't wait for.
    flushes: BTreeMap<u64, Flushes>,
}

pub(super) struct WaitingWrite {
    /// The item's number, once there was room for it.
    pub(super) number: Option<u64>,
    pub(super) since: Instant,
    /// The end of its limit, or its inherited deadline.
    pub(super) due: Instant,
    /// `None` from the ring of the alarm until the next poll.
    pub(super) waker: Option<Waker>,
}

/// Flushes that wait for the same items.
struct Flushes {
    count: usize,
    receipt: Arc<Receipt<Losses>>,
}

impl Callers {
    /// Returns whether no caller waits for a pending item.
    pub(super) fn is_empty(&self) -> bool {
        self.first_awaited().is_none() && self.flushes.is_empty()
    }

    /// Returns the number of the oldest item whose `write` is waiting.
    pub(super) fn first_awaited(&self) -> Option<u64> {
        self.writes.first()?.1.number
    }

    /// Returns when the `write` of the `oldest` item has used half of its time, if it is waiting.
    pub(super) fn halfway(&self, oldest: u64) -> Option<Instant> {
        let (_, write) = self.writes.first().filter(|(_, write)| write.number == Some(oldest))?;
        Some(write.since + write.due.saturating_duration_since(write.since) / 2)
    }

    /// Adds the newest write to the alarm, and returns whether its caller must set the timer.
    #[inline]
    pub(super) fn cover(&mut self, ticket: u64, due: Instant) -> bool {
        self.covered.end = ticket + 1;
        self.alarm.take_if(|(known, _)| due < *known);
        *self.alarm.get_or_insert((due, ticket)) == (due, ticket)
    }

    /// Wakes the writes that began since the alarm last rang.
    pub(super) fn ring(&mut self, wakes: &mut Wakes) {
        let Range { start, end } = self.covered;
        self.covered.start = end;
        self.alarm = None;

        let first = self.writes.first().map_or(end, |(first, _)| first.max(start));
        let wakers = (first..end).filter_map(|ticket| self.writes.get_mut(ticket)?.waker.take());
        wakers.for_each(|waker| wakes.push(waker));
    }

    /// Ends a write that waits for room, because the writer is closed.
    pub(super) fn reject_write(&mut self, ticket: u64, wakes: &mut Wakes) {
        if let Some(write) = self.writes.remove(ticket) {
            self.errors.insert(ticket, WriteError::CLOSED);
            write.waker.into_iter().for_each(|waker| wakes.push(waker));
        }
    }

    /// Gives the writes of the items below `end` their result.
    pub(super) fn end_writes(
        &mut self,
        end: u64,
        error: impl Fn(u64) -> Option<WriteError>,
        wakes: &mut Wakes,
    ) {
        while let Some(number) = self.first_awaited().filter(|number| *number < end)
            && let Some((ticket, write)) = self.writes.pop_first()
        {
            if let Some(error) = error(number) {
                self.errors.insert(ticket, error);
            }
            write.waker.into_iter().for_each(|waker| wakes.push(waker));
        }
    }

    /// Adds a flush that waits for the items below `end`.
    pub(super) fn add_flush(&mut self, end: u64) -> Arc<Receipt<Losses>> {
        let new = || Flushes { count: 0, receipt: Arc::new(Receipt::new(None)) };
        let flushes = self.flushes.entry(end).or_insert_with(new);
        flushes.count += 1;
        Arc::clone(&flushes.receipt)
    }

    pub(super) fn remove_flush(&mut self, end: u64) {
        if let Entry::Occupied(mut flushes) = self.flushes.entry(end) {
            flushes.get_mut().count -= 1;
            if flushes.get().count == 0 {
                flushes.remove();
            }
        }
    }

    /// Ends the flushes that wait only for items below `end`.
    pub(super) fn end_flushes(&mut self, end: u64, losses: &Losses, wakes: &mut Wakes) {
        while let Some(flushes) = self.flushes.first_entry().filter(|it| *it.key() <= end) {
            flushes.remove().receipt.issue(losses.clone(), wakes);
        }
    }
}
