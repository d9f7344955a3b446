//! The order in which the keys are saved.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use mtaio_runtime::Instant;

use crate::sync::{Shrink, Signal};

/// Lists each key that has no running call.
///
/// A key leaves the lists by giving up its ticket, so they also contain tickets that are void.
#[derive(Default)]
pub(super) struct Agenda {
    /// The keys that aren't due yet, by a time that is no later than they are. A put only ever
    /// postpones a call, so it doesn't have to move its key.
    waiting: BinaryHeap<Reverse<(Instant, Ticket)>>,
    /// The keys that are due, in the order in which they became due.
    pub(super) due: VecDeque<Ticket>,
    tickets: u64,
    /// The task that follows this agenda. It runs while the debouncer has any entry.
    pub(super) timer: Option<Arc<Timer>>,
    /// A timer task that has to be woken once the lock is released.
    pub(super) to_wake: Option<Arc<Timer>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    number: u64,
    /// The hash of the key.
    pub(super) hash: u64,
}

/// Connects a timer task with the agenda. Its address identifies the task.
pub(super) struct Timer {
    /// Starts the task, and interrupts its waits.
    pub(super) changed: Signal,
    pub(super) has_ended: AtomicBool,
}

impl Agenda {
    /// Lists a key that is due no earlier than `at`.
    pub(super) fn list(&mut self, hash: u64, at: Instant) -> Ticket {
        if self.next_time().is_none_or(|next| at < next) {
            self.wake_timer();
        }

        self.tickets += 1;
        let ticket = Ticket { number: self.tickets, hash };
        self.waiting.push(Reverse((at, ticket)));
        ticket
    }

    pub(super) fn next_time(&self) -> Option<Instant> {
        self.waiting.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes the first waiting key, if its time has come.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Instant, Ticket)> {
        self.next_time().filter(|at| *at <= now)?;
        self.waiting.pop().map(|Reverse(first)| first)
    }

    pub(super) fn make_all_due(&mut self) {
        let waiting = mem::take(&mut self.waiting);
        self.due.extend(waiting.into_iter().map(|Reverse((_, ticket))| ticket));
        self.wake_timer();
    }

    /// Drops the void tickets if they outnumber the `keys`, and releases unused memory.
    pub(super) fn prune(&mut self, keys: usize, is_valid: impl Fn(Ticket) -> bool) {
        if self.waiting.len() + self.due.len() > 2 * keys {
            self.waiting.retain(|Reverse((_, ticket))| is_valid(*ticket));
            self.due.retain(|ticket| is_valid(*ticket));
        }

        if self.waiting.capacity() > 4 * keys {
            self.waiting.shrink_to(2 * keys);
        }
        self.due.shrink_after_peak();
    }

    pub(super) fn has_timer(&self, timer: &Arc<Timer>) -> bool {
        self.timer.as_ref().is_some_and(|own| Arc::ptr_eq(own, timer))
    }

    pub(super) fn wake_timer(&mut self) {
        self.to_wake = self.timer.clone();
    }

    pub(super) fn end_timer(&mut self) {
        self.to_wake = self.timer.take();
    }
}
