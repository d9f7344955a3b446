//! Everything behind the writer's lock. Nothing here waits, reads a clock or runs user code.
//!
//! It joins the rules of the other files, and keeps the counters. The methods for callers come
//! first, and those for the task follow.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use mtaio_runtime::Instant;

use super::backlog::{Backlog, Kind};
use super::callers::Callers;
use super::error::{Cause, FlushError, Loss, WriteError};
use super::failure::Failure;
use super::limits::Limits;
use super::pacing::{Haste, Pacing};
use super::receipt::{Losses, Receipt};
use super::room::{Load, Room};
use super::search::{MAX_WAIT, Pressure, Search};
use super::stats::BatchWriterStats;
use super::warnings::{Ceiling, Due, Moment, Warnings};
use crate::sync::Wakes;

pub(super) struct State<T> {
    phase: Phase,
    backlog: Backlog<T>,
    pub(super) room: Room,
    /// The writes that wait for room, by their place in the room's queue.
    offers: BTreeMap<u64, Offer<T>>,
    pub(super) callers: Callers,
    pacing: Pacing,
    search: Search,
    batch_limit: Load,
    max_delay: Duration,

    /// The number of items in the running call, or in the one to retry.
    call: Option<usize>,
    /// A write or a flush has asked for the items below this number, so they don't wait for more.
    hurried_below: u64,
    /// No item from this number on came from `try_put`.
    try_puts_below: u64,
    /// Whether `try_put` has found the writer full since the last call ended.
    has_overflowed: bool,
    /// The pending load at which a put wakes the task, if the task waits for puts.
    wake_at: Option<Load>,
    /// Whether the task waits, and no `write` has woken it yet.
    pub(super) is_task_waiting: bool,

    /// Why the last call failed, if that may delay the pending items.
    failure: Option<Cause>,
    discards: Losses,
    /// The discards that flushes and shutdowns report. A `write` reports its own.
    lost_puts: Losses,
    written: u64,
    rejected: u64,
    calls: u64,
    failed: u64,
    warnings: Warnings,
}

#[derive(Clone, Copy)]
enum Phase {
    Open,
    /// A shutdown has begun. It has used half of its time at `halfway`.
    Closing {
        halfway: Instant,
        deadline: Instant,
    },
    /// The task is being dropped, or is gone.
    Stopped,
}

/// The item of a `write`, before it is accepted.
pub(super) struct Offer<T> {
    pub(super) item: T,
    pub(super) weight: usize,
    pub(super) since: Instant,
    pub(super) ticket: u64,
}

/// The task's next action.
pub(super) enum Step<T> {
    /// Makes a call with the oldest `count` items. The task already has all of them but `new`.
    Call {
        count: usize,
        new: Vec<T>,
        timeout: Duration,
    },
    /// Waits for a change, or until this time.
    Wait(Option<Instant>),
    Stop,
}

/// The decision about the items of a call that has failed.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    /// They stay pending, and are sent again together or in halves.
    Keep,
    Discard(Loss),
    /// They extend a run of refused items, so the task must also call [`State::back_off`].
    DiscardAndBackOff(Loss),
}

impl<T> State<T> {
    pub(super) fn new(limits: Limits, entropy: u64) -> Self {
        Self {
            phase: Phase::Open,
            backlog: Backlog::new(&limits),
            room: Room::new(limits.room()),
            offers: BTreeMap::new(),
            callers: Callers::default(),
            pacing: Pacing::new(limits, entropy),
            search: Search::new(limits.max_size, limits.backoff.first()),
            batch_limit: limits.batch(),
            max_delay: limits.max_delay,
            call: None,
            hurried_below: 0,
            try_puts_below: 0,
            has_overflowed: false,
            wake_at: None,
            is_task_waiting: false,
            failure: None,
            discards: Losses::default(),
            lost_puts: Losses::default(),
            written: 0,
            rejected: 0,
            calls: 0,
            failed: 0,
            warnings: Warnings::default(),
        }
    }

    /// Adds an item that the room has admitted, and returns whether to wake the task.
    ///
    /// If the item starts a group, that needs the time. Without `now`, the item is returned.
    #[inline]
    pub(super) fn push(
        &mut self,
        item: T,
        weight: usize,
        place: Option<u64>,
        now: Option<Instant>,
    ) -> Result<bool, T> {
        self.backlog.push(Kind::Put, item, weight, now)?;
        self.room.occupy(place, Load::of_item(weight));

        let is_reached = |load: &mut Load| self.room.reaches(*load) || self.room.is_used_up();
        Ok(self.wake_at.take_if(is_reached).is_some())
    }

    /// Records that the newest item came from `try_put`.
    #[inline]
    pub(super) const fn note_try_put(&mut self) {
        self.try_puts_below = self.backlog.next();
    }

    /// Records that `try_put` has found the writer full.
    pub(super) const fn note_overflow(&mut self) {
        self.has_overflowed = true;
    }

    /// Removes a call that has waited for room. Drop the returned waker outside the lock.
    pub(super) fn leave(&mut self, place: u64, weight: usize, wakes: &mut Wakes) -> Option<Waker> {
        let waker = self.room.leave(place, Load::of_item(weight), wakes);
        self.accept_offers();
        waker
    }

    /// Counts a rejection, and returns whether to wake the task, so that it logs a warning.
    pub(super) const fn reject(&mut self) -> bool {
        self.rejected += 1;
        self.rejected == self.warnings.logged_rejections() + 1
    }

    /// Accepts the item, or returns its place in the queue for room. The writer must be open.
    #[inline]
    pub(super) fn begin_write(&mut self, offer: Offer<T>) -> Option<u64> {
        if self.room.admits(None) {
            self.accept(offer, None);
            return None;
        }

        let place = self.room.enqueue(Load::of_item(offer.weight), None);
        self.offers.insert(place, offer);
        Some(place)
    }

    /// Accepts the items of the writes for which room has been reserved.
    fn accept_offers(&mut self) {
        while let Some(first) = self.offers.first_entry() {
            if !matches!(self.phase, Phase::Open) || !self.room.admits(Some(*first.key())) {
                return;
            }
            let (place, offer) = first.remove_entry();
            self.accept(offer, Some(place));
        }
    }

    #[inline]
    fn accept(&mut self, offer: Offer<T>, place: Option<u64>) {
        let Offer { item, weight, since, ticket } = offer;
        self.room.occupy(place, Load::of_item(weight));
        self.callers.writes[ticket].number = Some(self.backlog.next());
        let _never_returned = self.backlog.push(Kind::Write, item, weight, Some(since));
        self.hurry();
    }

    /// Returns the error of a `write` that has stopped waiting for the item with this `number`.
    pub(super) fn timed_out(&self, number: Option<u64>) -> WriteError {
        let was_sent = number.is_some_and(|number| self.backlog.was_sent(number));
        WriteError::timed_out(was_sent, self.failure())
    }

    /// Removes the accepted item of a `write`, unless the task has taken it. Drop it outside the
    /// lock.
    pub(super) fn withdraw(&mut self, ticket: u64, number: u64, wakes: &mut Wakes) -> Option<T> {
        let next = self.callers.writes.get(ticket + 1).map(|write| write.since);
        let (item, load) = self.backlog.withdraw(number, next)?;
        self.release(load, wakes);
        Some(item)
    }

    /// Removes the item of a `write` that still waits for room. Drop it outside the lock.
    pub(super) fn withdraw_offer(&mut self, place: u64, wakes: &mut Wakes) -> Option<T> {
        let offer = self.offers.remove(&place)?;
        self.leave(place, offer.weight, wakes);
        Some(offer.item)
    }

    /// Returns the number of the first item that the flush doesn't wait for, and its receipt.
    pub(super) fn begin_flush(&mut self) -> (u64, Arc<Receipt<Losses>>) {
        let end = self.backlog.next();
        if self.room.pending() == 0 {
            return (end, Arc::new(Receipt::new(Some(self.lost_puts.clone()))));
        }
        self.hurry();
        (end, self.callers.add_flush(end))
    }

    pub(super) fn end_flush(&mut self, end: u64) {
        self.callers.remove_flush(end);
    }

    /// Makes the pending items due, and brings one retry forward.
    fn hurry(&mut self) {
        self.hurried_below = self.backlog.next();
        self.pacing.hurry(Haste::Flush);
    }

    /// Returns the error of a wait for the items below `end` that has run out of time.
    pub(super) fn unwritten_below(&self, end: u64) -> FlushError {
        let Losses { discarded, cause } = self.lost_puts.clone();
        // The later items arrived during the wait, so counting those doesn't walk the backlog.
        let pending = self.room.pending() - self.backlog.count_from(end);
        FlushError::new(pending, discarded, cause.or_else(|| self.failure()))
    }

    /// Like [`unwritten_below`](Self::unwritten_below), for all items, if any is pending.
    pub(super) fn unwritten(&self) -> Option<FlushError> {
        (self.room.pending() > 0).then(|| self.unwritten_below(self.backlog.next()))
    }

    /// Begins a shutdown, which ends a backoff. If one has already begun, the earlier times win.
    pub(super) fn close(&mut self, now: Instant, limit: Duration, wakes: &mut Wakes) {
        let mut halfway = now + limit / 2;
        let mut deadline = now + limit;
        match self.phase {
            Phase::Open => {
                self.pacing.hurry(Haste::Shutdown);
                self.reject_waiting(wakes);
            }
            Phase::Closing { halfway: known_halfway, deadline: known_deadline } => {
                halfway = halfway.min(known_halfway);
                deadline = deadline.min(known_deadline);
            }
            Phase::Stopped => return,
        }

        self.pacing.give_notice(now, deadline);
        self.phase = Phase::Closing { halfway, deadline };
    }

    /// Wakes the calls that wait for room. They count their own items as rejected.
    fn reject_waiting(&mut self, wakes: &mut Wakes) {
        self.room.wake_all(wakes);
        for offer in self.offers.values() {
            self.callers.reject_write(offer.ticket, wakes);
        }
    }

    /// Returns whether new items are rejected.
    #[inline]
    pub(super) const fn is_closed(&self) -> bool {
        !matches!(self.phase, Phase::Open)
    }

    /// Returns the end of a shutdown that is in progress.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        if let Phase::Closing { deadline, .. } = self.phase { Some(deadline) } else { None }
    }

    pub(super) fn failure(&self) -> Option<Cause> {
        self.failure.clone()
    }

    pub(super) fn stats(&self, now: Instant) -> BatchWriterStats {
        BatchWriterStats {
            pending: self.room.pending(),
            written: self.written,
            discarded: self.discards.discarded,
            rejected: self.rejected,
            calls: self.calls,
            failed: self.failed,
            is_failing: self.failure.is_some() && self.room.pending() > 0,
            oldest: now.saturating_duration_since(self.backlog.since().unwrap_or(now)),
        }
    }
}

/// The task's side.
impl<T> State<T> {
    /// Decides what the task does next. No call may be running.
    pub(super) fn step(&mut self, now: Instant) -> Step<T> {
        let due = self.backlog.since().map(|since| self.due(now, since));
        if self.deadline().is_some_and(|end| due.is_none_or(|due| due.max(now) >= end)) {
            return Step::Stop;
        }
        if due.is_none_or(|due| due > now) {
            self.wake_at = self.load_to_wake_at();
            self.is_task_waiting = true;
            return Step::Wait(due);
        }

        let count = self.call.unwrap_or_else(|| {
            let size = self.search.begin_call(now, self.pressure(now));
            self.backlog.fitting(size)
        });
        self.call = Some(count);
        self.wake_at = None;
        self.calls += 1;
        Step::Call { count, new: self.backlog.send(count), timeout: self.pacing.begin_call(now) }
    }

    /// Returns when the next call is due, if the oldest item has waited `since` that time.
    fn due(&self, now: Instant, since: Instant) -> Instant {
        let filled = if self.is_filling() { since + self.max_delay } else { now };
        let ready = self.search.due(self.pressure(now)).map_or(filled, |due| due.max(filled));
        self.pacing.due(ready, self.deadline())
    }

    /// Returns whether the oldest items wait for more.
    fn is_filling(&self) -> bool {
        let oldest = self.backlog.oldest();
        let can_grow = !self.room.reaches(self.batch_limit) && !self.room.is_used_up();
        let is_hurried = self.is_closed() || oldest < self.hurried_below;
        can_grow && !is_hurried && !self.backlog.was_sent(oldest)
    }

    /// Returns the pending load from which a put can make the next call due sooner.
    fn load_to_wake_at(&self) -> Option<Load> {
        if self.room.pending() == 0 || self.search.is_backing_off() {
            return Some(Load::limit(1, None));
        }
        self.is_filling().then_some(self.batch_limit)
    }

    fn pressure(&self, now: Instant) -> Pressure {
        let shutdown_halfway = match self.phase {
            Phase::Closing { halfway, .. } => Some(halfway),
            Phase::Open | Phase::Stopped => None,
        };
        // A write that has ended has no time left.
        let oldest = self.backlog.oldest();
        let write_halfway =
            self.backlog.has_write(1).then(|| self.callers.halfway(oldest).unwrap_or(now));

        Pressure {
            is_overflowing: self.is_filled_by_try_put() && self.room.is_half_used(),
            is_awaited: self.is_closed() || self.room.is_used_up() || !self.callers.is_empty(),
            shutdown_halfway,
            write_halfway,
            oldest: self.backlog.since().unwrap_or(now),
        }
    }

    /// Returns whether a pending item came from `try_put`, and more may follow.
    fn is_filled_by_try_put(&self) -> bool {
        self.backlog.oldest() < self.try_puts_below && !self.is_closed()
    }

    /// Returns when a shutdown replaces the running call.
    pub(super) const fn replaced_at(&self) -> Option<Instant> {
        self.pacing.replaced_at()
    }

    /// Counts the `count` items of a call as written. The call ended at `now`.
    pub(super) fn mark_written(&mut self, now: Instant, count: usize, wakes: &mut Wakes) {
        self.pacing.succeed(now);
        self.search.succeed(count);
        self.call = None;
        self.has_overflowed = false;
        self.failure = None;
        self.written += count as u64;

        let removed = self.backlog.remove(count);
        self.callers.end_writes(self.backlog.oldest(), |_| None, wakes);
        self.release(removed.load, wakes);
    }

    /// Records a call whose error blames its `count` items.
    pub(super) fn refuse(&mut self, now: Instant, count: usize, failure: &Failure) -> Fate {
        self.count_failure(failure);
        let call_time = self.pacing.refuse(now);
        self.call = None;
        if self.search.is_backing_off() {
            return Fate::Discard(Loss::Unconfirmed);
        }

        let loss = if count == 1 { Loss::Invalid } else { Loss::OutOfTime };
        let is_search_costly = self.would_search_lose_more(now, count, call_time);
        if self.pacing.is_out_of_time() || (is_search_costly && self.search.try_skip()) {
            self.failure = None;
            return Fate::Discard(loss);
        }

        // A `write` must learn whether its own item is invalid, so it is never discarded in a part.
        let mut pressure = self.pressure(now);
        pressure.is_overflowing &= !self.backlog.has_write(count);
        if self.search.halve(count, pressure) {
            Fate::Keep
        } else if self.search.extend_run(now, count, count < self.room.pending()) {
            Fate::DiscardAndBackOff(loss)
        } else {
            self.failure = None;
            Fate::Discard(loss)
        }
    }

    /// Returns whether one more call would cost a shutdown a batch of later items. It saves only
    /// half of these `count` items.
    fn would_search_lose_more(&self, now: Instant, count: usize, call_time: Duration) -> bool {
        let later_calls = (self.room.pending() - count).div_ceil(self.batch_limit.items);
        let time = call_time.saturating_mul(u32::try_from(later_calls + 1).unwrap_or(u32::MAX));
        let is_late = |end| later_calls > 0 && now.saturating_add(time) >= end;

        count > 1 && self.deadline().is_some_and(is_late) && !self.backlog.has_write(count)
    }

    /// Begins the backoff after a discard.
    pub(super) const fn back_off(&mut self, now: Instant, delay: Duration) {
        self.search.back_off(now, delay);
    }

    /// Records any other failed call of `count` items, and begins a backoff of `delay`.
    pub(super) fn fail(
        &mut self,
        now: Instant,
        count: usize,
        failure: &Failure,
        delay: Duration,
    ) -> Fate {
        let has_overflowed = self.count_failure(failure);
        self.pacing.fail(now, failure.retry_after, delay);
        if self.pacing.is_out_of_time() {
            self.pacing.give_up();
            return Fate::Discard(Loss::OutOfTime);
        }

        let is_ending = self.deadline().is_some_and(|end| now + MAX_WAIT >= end);
        let is_losing_items = is_ending || (has_overflowed && self.is_filled_by_try_put());
        let may_be_blocked = self.pacing.is_stuck() || self.search.is_unblocking();
        if failure.is_panic {
            self.isolate_panic(count, is_losing_items, is_ending)
        } else if may_be_blocked && is_losing_items && failure.retry_after.is_zero() {
            // An item that `is_invalid` misses looks like an outage. The writer searches for it
            // only while waiting loses items too, so that each discard can save other items.
            self.unblock(count, is_ending)
        } else {
            Fate::Keep
        }
    }

    /// Halves a call that has panicked. A single item is retried at least once.
    fn isolate_panic(&mut self, count: usize, is_losing_items: bool, is_ending: bool) -> Fate {
        if count > 1 || !self.search.has_suspects() {
            self.search.suspect(count);
            self.call = None;
            if is_ending {
                self.pacing.hurry(Haste::Shutdown);
            }
            Fate::Keep
        } else if self.search.has_written_part() || self.pacing.is_stuck() || is_losing_items {
            Fate::Discard(Loss::Panicked)
        } else {
            // A sink that calls `unwrap` panics in an outage too.
            Fate::Keep
        }
    }

    /// Takes the next step in the search for an item that blocks the writer.
    fn unblock(&mut self, count: usize, is_ending: bool) -> Fate {
        if is_ending {
            self.pacing.hurry(Haste::Shutdown);
        }

        if count > 1 {
            self.search.halve_to_unblock(count);
            self.call = None;
            Fate::Keep
        } else if is_ending {
            // A shutdown searches only once, so an outage costs it one item.
            self.pacing.restart_retry_time();
            Fate::Discard(Loss::OutOfTime)
        } else if self.backlog.has_write(count) {
            Fate::Keep
        } else {
            Fate::Discard(Loss::OutOfTime)
        }
    }

    /// Returns how many of the oldest items were sent, and belong to writes that have since ended.
    pub(super) fn abandoned(&self) -> usize {
        self.backlog.sent_writes_below(self.callers.first_awaited().unwrap_or(u64::MAX))
    }

    /// Returns whether `try_put` has found the writer full since the previous call ended.
    fn count_failure(&mut self, failure: &Failure) -> bool {
        self.failed += 1;
        self.failure = Some(Arc::clone(&failure.cause));
        mem::take(&mut self.has_overflowed)
    }

    /// Counts the oldest `count` items as discarded. The task must have taken them.
    pub(super) fn mark_discarded(
        &mut self,
        count: usize,
        loss: Loss,
        cause: &Cause,
        wakes: &mut Wakes,
    ) {
        let removed = self.backlog.remove(count);
        self.discards.add(count, cause);
        self.lost_puts.add(removed.puts, cause);

        let oldest = self.backlog.oldest();
        self.call = None;
        self.search.restart();
        self.pacing.discard(self.backlog.was_sent(oldest));

        let error = |number| Some(WriteError::lost(loss, self.backlog.was_sent(number), cause));
        self.callers.end_writes(oldest, error, wakes);
        self.release(removed.load, wakes);
    }

    /// Ends the flushes whose items have all ended, and passes the room of `load` on.
    fn release(&mut self, load: Load, wakes: &mut Wakes) {
        let oldest = self.backlog.oldest();
        self.callers.end_flushes(oldest, &self.lost_puts, wakes);
        if self.hurried_below <= oldest {
            self.pacing.end_flushes();
        }

        self.room.release(load, wakes);
        self.accept_offers();
    }

    pub(super) fn take_warnings(&mut self, moment: Moment) -> Due {
        let is_outrun = self.failure.is_none() && !self.is_closed() && self.room.is_half_used();
        let call_time = match moment {
            Moment::Running(now) if is_outrun => self.pacing.healthy_call_time(now),
            Moment::Running(_) | Moment::Stopping => None,
        };

        let max_size = self.batch_limit.items;
        let ceiling = call_time.map(|call_time| Ceiling { max_size, call_time });
        self.warnings.take_due(moment, self.rejected, &self.discards, ceiling)
    }

    /// Rejects new items for good, because the task is being dropped.
    pub(super) fn stop(&mut self, wakes: &mut Wakes) {
        if !self.is_closed() {
            self.reject_waiting(wakes);
        }
        self.phase = Phase::Stopped;
    }

    /// Returns the items that a stopped task doesn't have yet. They stay pending until
    /// [`finish`](Self::finish).
    pub(super) fn take_unsent(&mut self) -> Vec<T> {
        self.backlog.take_unsent()
    }

    /// Returns whether a put's item was discarded, and the shutdown that reports it hasn't begun.
    #[cfg(feature = "keyed")]
    pub(super) const fn has_losses_to_report(&self) -> bool {
        self.lost_puts.discarded > 0 && !self.is_closed()
    }

    pub(super) const fn discarded(&self) -> u64 {
        self.discards.discarded
    }

    /// Counts all pending items as discarded, and issues the receipt that shutdowns wait for.
    pub(super) fn finish(&mut self, cause: &Cause, stopped: &Receipt<Losses>, wakes: &mut Wakes) {
        self.mark_discarded(self.room.pending(), Loss::Stopped, cause, wakes);
        stopped.issue(self.lost_puts.clone(), wakes);
    }
}
