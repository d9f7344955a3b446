//! One item whose caller waits for its result.
//!
//! Unlike a put, a write hands its item over before there is room, and the writer accepts the item
//! as soon as there is. So concurrent writes keep their order, however they are polled.
//!
//! Nearly all writes have their result by their second poll, so until then they share one alarm.
//! It rings by the earliest limit, and a write that is polled without a result sets its own
//! timeout. The alarm doesn't need the writer's task, so it rings even while a call blocks.
//! Like the alarm of timeouts, it is used only on the system's clock. The simulator would take a
//! timer that an extra poll sets for a lost wakeup.

use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use mtaio_runtime::{Coop, Instant, Runtime};

use super::callers::WaitingWrite;
use super::error::WriteError;
use super::shared::Shared;
use super::state::Offer;
use crate::contain::{contain, discard};
use crate::sync::{Wakes, lock, update};
use crate::time::{WaitLimit, start_time, timeout};

pub(super) async fn write<T>(
    shared: &Shared<T>,
    item: T,
    limit: Duration,
) -> Result<(), WriteError> {
    // Built first, so that the item is counted even if `weigh` panics.
    let mut write = Write { shared, ticket: None, place: None, has_ended: false };
    // The exact time makes a limit of zero pass immediately.
    let since = if limit.is_zero() { shared.rt.now() } else { start_time(&shared.rt) };

    let mut item = Some(item);
    let mut begin = |item, waker: &Waker| write.begin(item, since, limit, waker);
    poll_fn(|cx| item.take().map_or(Poll::Ready(()), |item| begin(item, cx.waker()))).await;

    let is_written = poll_fn(|cx| write.poll(cx.waker()));
    if timeout(&shared.rt, limit, is_written).since(since).await == Ok(true) {
        write.has_ended = true;
        return Ok(());
    }

    let result = write.end();
    // A closed writer fails immediately, so a loop of writes would never yield.
    Coop::new().await;
    result
}

/// Withdraws its item when it is dropped, unless the item was sent.
struct Write<'a, T> {
    shared: &'a Shared<T>,
    /// Its key among the waiting writes, once the writer has taken its item.
    ticket: Option<u64>,
    /// The position among the calls that wait for room, if it has had to wait.
    place: Option<u64>,
    has_ended: bool,
}

impl<T> Write<'_, T> {
    /// Hands the item over, unless the writer is closed. If that returns `Pending`, the result or
    /// the alarm wakes the caller.
    #[inline]
    fn begin(&mut self, item: T, since: Instant, limit: Duration, waker: &Waker) -> Poll<()> {
        let weight = self.shared.weigh(&item);
        let due = WaitLimit::new(since, Some(limit)).at.unwrap_or(Instant::MAX);
        let is_covered = since < due && self.shared.rt.system_timer_id().is_some();
        let write = WaitingWrite { number: None, since, due, waker: Some(waker.clone()) };

        let mut state = lock(&self.shared.state);
        if state.is_closed() {
            drop(state);
            return Poll::Ready(());
        }
        let ticket = *self.ticket.insert(state.callers.writes.insert(write));
        self.place = state.begin_write(Offer { item, weight, since, ticket });
        let wakes_task = mem::take(&mut state.is_task_waiting);
        let sets_alarm = is_covered && state.callers.cover(ticket, due);
        drop(state);

        if sets_alarm {
            self.set_alarm(ticket, due);
        }
        if wakes_task {
            self.shared.rescheduled.notify();
        }
        if is_covered { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Timers are user code, so none is used or dropped under the lock.
    #[cold]
    fn set_alarm(&self, ticket: u64, due: Instant) {
        let mut timer = self.shared.rt.sleep_until(due);
        if timer.as_mut().poll(&mut Context::from_waker(&self.shared.bell)).is_ready() {
            return self.shared.bell.wake_by_ref();
        }

        // Meanwhile, the alarm may have rung, or another write may have set an earlier time.
        let mut state = lock(&self.shared.state);
        let is_current = state.callers.alarm == Some((due, ticket));
        let _unused = if is_current { state.callers.timer.replace(timer) } else { Some(timer) };
        drop(state);
    }

    /// Returns whether the item was written, once the write has its result.
    #[inline]
    fn poll(&self, waker: &Waker) -> Poll<bool> {
        let Some(ticket) = self.ticket else { return Poll::Ready(false) };
        // Cloning and dropping a waker run user code, so neither happens under the lock.
        let mut cloned = None;

        loop {
            let mut state = lock(&self.shared.state);
            let Some(write) = state.callers.writes.get_mut(ticket) else {
                return Poll::Ready(!state.callers.errors.contains_key(&ticket));
            };
            if cloned.is_some() {
                mem::swap(&mut write.waker, &mut cloned);
                return Poll::Pending;
            }
            drop(state);
            cloned = Some(waker.clone());
        }
    }

    /// Stops waiting, and withdraws the item if it can. Returns the result.
    #[cold]
    fn end(&mut self) -> Result<(), WriteError> {
        self.has_ended = true;
        let mut wakes = Wakes::default();

        let mut state = lock(&self.shared.state);
        let waiting = self.ticket.and_then(|ticket| state.callers.writes.remove(ticket));
        let number = waiting.as_ref().and_then(|write| write.number);
        let result = match (self.ticket, &waiting) {
            (Some(ticket), None) => state.callers.errors.remove(&ticket).map_or(Ok(()), Err),
            (Some(_), Some(_)) => Err(state.timed_out(number)),
            (None, _) => Err(WriteError::CLOSED),
        };

        let item = match self.ticket.zip(number) {
            Some((ticket, number)) => state.withdraw(ticket, number, &mut wakes),
            None => self.place.and_then(|place| state.withdraw_offer(place, &mut wakes)),
        };
        let has_losses_to_log = (item.is_some() || self.ticket.is_none()) && state.reject();
        drop(state);

        if has_losses_to_log {
            self.shared.alerted.notify();
        }
        if waiting.is_some() {
            // Another write may have got the room, or a backoff or a shutdown may end sooner.
            self.shared.rescheduled.notify();
        }
        wakes.wake();
        result
    }
}

impl<T> Drop for Write<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if !self.has_ended {
            let _ = self.end();
        }
    }
}

/// The waker of the alarm's timer, which doesn't keep the writer alive.
pub(super) struct Bell<T>(pub(super) Weak<Shared<T>>);

impl<T: Send> Wake for Bell<T> {
    fn wake(self: Arc<Self>) {
        let Some(shared) = self.0.upgrade() else { return };
        // A waker that panics must not unwind into the runtime's timers.
        discard(contain(|| update(&shared.state, |state, wakes| state.callers.ring(wakes))));
    }
}
