//! Decides whose turn it is. Methods return their wakers, to be woken once the lock is released.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::mem;
use std::task::Waker;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::Ticket;

/// The time between the watcher's checks. Counting checks instead of reading the clock keeps the
/// order when the whole process stalls.
const TICK: Duration = Duration::from_millis(25);
/// For how many ticks a first waiter may ignore a wakeup.
const PATIENCE: u64 = 4;
/// How many times in a row that patience doubles.
const DOUBLINGS: u32 = 5;

/// The watcher's waker, then the first waiter's, which may panic.
pub(super) type Wakers = [Option<Waker>; 2];

#[derive(Default)]
pub(super) struct State {
    tickets: u64,
    /// Only `None` if `behind` is empty.
    first: Option<First>,
    behind: BTreeMap<Ticket, Waiter>,
    /// The waiters that were passed over. Each gets its place back when it is polled.
    idle: BTreeMap<Ticket, Waiter>,
    idle_weight: u64,
    pub(super) watch: Watch,
    pub(super) watcher: Option<Waker>,
}

/// The state of the watcher task.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Watch {
    #[default]
    Ended,
    Ticking,
    /// It waits without a timer until the first waiter is woken.
    Parked,
    /// The runtime dropped it.
    Lost,
}

struct First {
    ticket: Ticket,
    waiter: Waiter,
    is_being_polled: bool,
    /// The ticks since the wakeup that it hasn't responded to.
    ticks: u64,
    /// Outlives the watcher, so that waiters that leave before a tick don't keep postponing it.
    next_tick: Option<Instant>,
}

pub(super) struct Waiter {
    weight: u32,
    deadline: Option<Instant>,
    lost_turns: u32,
    /// `None` from a wakeup until the next poll.
    waker: Option<Waker>,
}

impl State {
    pub(super) fn first(&self) -> Option<Ticket> {
        self.first.as_ref().map(|first| first.ticket)
    }

    pub(super) fn is_contended(&self) -> bool {
        !self.behind.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        usize::from(self.first.is_some()) + self.behind.len() + self.idle.len()
    }

    pub(super) const fn idle_weight(&self) -> u64 {
        self.idle_weight
    }

    pub(super) fn join(&mut self, weight: u32) -> Ticket {
        let ticket = Ticket(self.tickets);
        self.tickets += 1;
        self.enqueue(ticket, Waiter { weight, deadline: None, lost_turns: 0, waker: None });
        ticket
    }

    /// If the waiter was passed over, puts it ahead of all later ones, except for the first.
    pub(super) fn rejoin(&mut self, ticket: Ticket) {
        if let Some(waiter) = self.remove_idle(ticket) {
            self.enqueue(ticket, waiter);
        }
    }

    pub(super) fn leave(&mut self, ticket: Ticket, now: Instant) -> (Option<Waiter>, Wakers) {
        if let Some(first) = self.first.take_if(|first| first.ticket == ticket) {
            return (Some(first.waiter), self.start_next_turn(now));
        }

        let waiter = self.behind.remove(&ticket).or_else(|| self.remove_idle(ticket));
        (waiter, [self.wake_watcher(), None])
    }

    /// Returns whether it is this waiter's turn. If so, swaps in its waker.
    pub(super) fn begin_poll(&mut self, ticket: Ticket, waker: &mut Option<Waker>) -> bool {
        let Some(first) = self.first.as_mut().filter(|first| first.ticket == ticket) else {
            return false;
        };

        mem::swap(&mut first.waiter.waker, waker);
        first.is_being_polled = true;
        first.ticks = 0;
        first.next_tick = None;
        true
    }

    pub(super) fn end_poll(&mut self) -> Option<Waker> {
        self.first.as_mut()?.is_being_polled = false;
        self.wake_watcher()
    }

    /// Swaps in the waker of a waiter whose turn hasn't come.
    pub(super) fn register_behind(
        &mut self,
        ticket: Ticket,
        deadline: Option<Instant>,
        waker: &mut Option<Waker>,
    ) {
        if let Some(waiter) = self.behind.get_mut(&ticket) {
            waiter.deadline = deadline;
            mem::swap(&mut waiter.waker, waker);
        }
    }

    pub(super) fn wake_first(&mut self) -> Wakers {
        let first = self.first.as_mut().and_then(|first| first.waiter.waker.take());
        [self.wake_watcher(), first]
    }

    /// Returns whether the caller has to spawn the watcher.
    pub(super) fn claim_watch(&mut self) -> bool {
        let is_needed = self.is_contended() && matches!(self.watch, Watch::Ended | Watch::Lost);
        if is_needed {
            self.watch = Watch::Ticking;
        }
        is_needed
    }

    pub(super) fn schedule_tick(&mut self, now: Instant) -> Instant {
        let time = now.saturating_add(TICK);
        let first = self.first.as_mut().filter(|first| first.is_poll_due());
        first.map_or(time, |first| *first.next_tick.get_or_insert(time))
    }

    /// Checks on the first waiter, and sets what the watcher does next.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<Waker> {
        let Some(first) = self.first.as_mut().filter(|first| first.is_poll_due()) else {
            self.watch = Watch::Parked;
            return Vec::new();
        };

        first.ticks += 1;
        first.next_tick = None;
        match first.ticks.cmp(&first.waiter.patience()) {
            Ordering::Less => Vec::new(),
            // Wake the others, to see by the next tick which of them are being polled.
            Ordering::Equal => self.behind.values_mut().filter_map(|it| it.waker.take()).collect(),
            Ordering::Greater if self.behind.values().all(Waiter::is_woken) => {
                // Nobody is held up. The next waiter that is polled resumes the watch from here.
                self.watch = Watch::Ended;
                Vec::new()
            }
            Ordering::Greater => {
                first.waiter.lost_turns = first.waiter.lost_turns.saturating_add(1);
                self.pass_over_woken();
                self.start_next_turn(now).into_iter().flatten().collect()
            }
        }
    }

    fn pass_over_woken(&mut self) {
        let first = self.first.take().map(|first| (first.ticket, first.waiter));
        for (ticket, waiter) in first.into_iter().chain(mem::take(&mut self.behind)) {
            if waiter.is_woken() {
                self.insert_idle(ticket, waiter);
            } else {
                self.behind.insert(ticket, waiter);
            }
        }
    }

    fn start_next_turn(&mut self, now: Instant) -> Wakers {
        while self.first.is_none()
            && let Some((ticket, waiter)) = self.behind.pop_first()
        {
            // An expired waiter would call the server for nothing. Its own timer wakes it.
            if waiter.deadline.is_some_and(|deadline| deadline <= now) {
                self.insert_idle(ticket, waiter);
            } else {
                self.enqueue(ticket, waiter);
            }
        }
        self.wake_first()
    }

    /// Wakes the watcher if it has to end, or to start ticking.
    fn wake_watcher(&mut self) -> Option<Waker> {
        if self.watch == Watch::Parked && self.first.as_ref().is_some_and(First::is_poll_due) {
            self.watch = Watch::Ticking;
        } else if self.is_contended() {
            return None;
        }
        self.watcher.take()
    }

    fn enqueue(&mut self, ticket: Ticket, waiter: Waiter) {
        if self.first.is_some() {
            self.behind.insert(ticket, waiter);
        } else {
            self.first =
                Some(First { ticket, waiter, is_being_polled: false, ticks: 0, next_tick: None });
        }
    }

    fn insert_idle(&mut self, ticket: Ticket, waiter: Waiter) {
        self.idle_weight += u64::from(waiter.weight);
        self.idle.insert(ticket, waiter);
    }

    fn remove_idle(&mut self, ticket: Ticket) -> Option<Waiter> {
        let waiter = self.idle.remove(&ticket)?;
        self.idle_weight -= u64::from(waiter.weight);
        Some(waiter)
    }
}

impl First {
    const fn is_poll_due(&self) -> bool {
        self.waiter.is_woken() && !self.is_being_polled
    }
}

impl Waiter {
    const fn is_woken(&self) -> bool {
        self.waker.is_none()
    }

    /// For how many ticks this waiter may ignore a wakeup.
    ///
    /// That doubles with each lost turn, so that a waiter that is seldom polled is still served.
    /// But no patience is enough if its task awaits a call behind it, and such a loop must not slow
    /// down exponentially. So the later factors follow the ruler sequence (1, 2, 1, 4, 1, 2, 1, 8),
    /// which has no upper bound, but whose mean grows only logarithmically.
    const fn patience(&self) -> u64 {
        match self.lost_turns {
            lost @ ..=DOUBLINGS => PATIENCE << lost,
            lost => PATIENCE << lost.trailing_zeros(),
        }
    }
}
