//! Adaptive LIFO in front of an overloaded connection pool.
//!
//! Once the pool's queueing delay reaches the callers' timeout, each call gets its slot just before
//! it is cancelled. That aborts its connect, or discards its connection. So the pool stays empty
//! and its queue stays full, even if the server is healthy.
//!
//! A [`Hold`] is a period of LIFO order. Only one call then waits in the pool's queue. The others
//! are held here, and the newest goes first, since it has the most time left.
//!
//! A hold can't sustain itself. It only reorders a queue that exists anyway, so it wastes no slot
//! and adds no call. It ends when that queue is gone, or at its time limit. It restarts only for
//! callers that wait over an eighth longer than it assumed, so the store's timeout bounds the
//! restarts. Only calls that begin after its end count towards the next one.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::select;
use mtaio::__private::LogLimit;
use mtaio_runtime::{DynRuntime, Instant, Runtime};
use parking_lot::Mutex;

use crate::log;
use crate::schema::Schema;

/// The minimum duration of a [`Tally`] that starts a hold.
const MIN_TALLY_TIME: Duration = Duration::from_secs(1);

/// The minimum number of starved calls in a [`Tally`] that starts or restarts a hold.
const MIN_STARVED: u64 = 8;

/// The time limit of a hold. It is longer for patient callers, whose queue takes longer to drain.
const HOLD_FOR: Duration = Duration::from_secs(10);

/// How many of the longest waits in a tally are ignored as outliers.
const OUTLIERS: usize = 2;

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Watches the calls of one store. A call counts as starved if it times out, is cancelled or gets
/// no connection while the pool has a queue.
pub(crate) struct Jam {
    pool_size: usize,
    state: Mutex<State>,
}

struct State {
    /// The calls that have a slot, or are in the pool's own queue. While any call is held, there
    /// are more of them than slots.
    in_pool: usize,
    /// The held calls by number, so the newest is last. Dropping a sender lets its call go.
    held: BTreeMap<u64, oneshot::Sender<()>>,
    last_number: u64,
    tally: Option<Tally>,
    /// The latest hold, which may have ended.
    hold: Option<Hold>,
    warnings: LogLimit,
}

/// The calls that have ended since one starved.
struct Tally {
    began: Instant,
    starved: u64,
    completed: u64,
    /// The longest waits of the calls that were cut short, in ascending order.
    longest_waits: [Option<Duration>; OUTLIERS + 1],
}

/// A period in which waiting calls enter the pool in LIFO order.
struct Hold {
    until: Instant,
    /// How long a call is held at most. By then, most callers have timed out. Those with an
    /// unusually long timeout are too few to jam the pool.
    max_wait: Duration,
    /// The calls that were cut short after more than `max_wait`.
    outlasting: Tally,
}

#[derive(Clone, Copy)]
pub(crate) enum Outcome {
    /// The driver has returned a statement's result.
    Completed,
    /// The pool has returned an error, which may be its own timeout.
    NoConnection,
    /// The call has timed out, or was dropped.
    CutShort,
}

impl Jam {
    pub(crate) fn new(pool_size: usize) -> Self {
        let state = State {
            in_pool: 0,
            held: BTreeMap::new(),
            last_number: 0,
            tally: None,
            hold: None,
            warnings: LogLimit::new(WARNING_INTERVAL),
        };
        Self { pool_size, state: Mutex::new(state) }
    }

    /// Waits until a call may go to the pool. Keep the turn until the call has left the pool.
    pub(crate) async fn enter<'a>(&'a self, rt: &'a DynRuntime, schema: &'a Schema) -> Turn<'a> {
        let began = rt.now();
        let (number, wait) = self.state.lock().arrive(began, self.pool_size);
        let turn = Turn { jam: self, rt, schema, number, began, outcome: Outcome::CutShort };

        if let Some((released, deadline)) = wait {
            select(released, pin!(rt.sleep_until(deadline))).await;
            let _sender = self.state.lock().release(number);
        }
        turn
    }
}

impl State {
    /// Numbers a new call. If it is held, also returns the signal and the deadline that release it.
    fn arrive(
        &mut self,
        now: Instant,
        pool_size: usize,
    ) -> (u64, Option<(oneshot::Receiver<()>, Instant)>) {
        self.last_number += 1;
        let has_queue = self.in_pool > pool_size;
        let Some(hold) = self.hold.as_ref().filter(|hold| has_queue && now < hold.until) else {
            self.in_pool += 1;
            return (self.last_number, None);
        };

        let (sender, released) = oneshot::channel();
        self.held.insert(self.last_number, sender);
        let deadline = hold.until.min(now.saturating_add(hold.max_wait));
        (self.last_number, Some((released, deadline)))
    }

    /// Counts a call as in the pool, if it is still held. Drop the sender outside the lock.
    fn release(&mut self, number: u64) -> Option<oneshot::Sender<()>> {
        let sender = self.held.remove(&number)?;
        self.in_pool += 1;
        Some(sender)
    }

    /// Removes a call. If the pool's queue is then empty, the newest held call takes its place, or
    /// else the hold ends. Drop the sender outside the lock.
    fn leave(
        &mut self,
        number: u64,
        now: Instant,
        pool_size: usize,
    ) -> Option<oneshot::Sender<()>> {
        if let Some(sender) = self.held.remove(&number) {
            return Some(sender);
        }

        self.in_pool -= 1;
        if self.in_pool > pool_size {
            return None;
        }
        if let Some(&newest) = self.held.keys().next_back() {
            return self.release(newest);
        }

        self.tally = None;
        if let Some(hold) = &mut self.hold {
            hold.until = hold.until.min(now);
        }
        None
    }

    /// Counts a call that has ended while the pool had a queue. Returns whether a hold starts.
    fn record(&mut self, outcome: Outcome, began: Instant, now: Instant) -> bool {
        let waited = now.saturating_duration_since(began);
        if let Some(hold) = self.hold.as_mut().filter(|hold| began < hold.until) {
            if matches!(outcome, Outcome::CutShort) {
                hold.record_cut_short(waited, now);
            }
            return false;
        }

        let waited = match outcome {
            Outcome::Completed => {
                if let Some(tally) = &mut self.tally {
                    tally.completed += 1;
                }
                return false;
            }
            Outcome::NoConnection => None,
            Outcome::CutShort => Some(waited),
        };
        self.tally.get_or_insert_with(|| Tally::new(now)).add_starved(waited);

        let Some(tally) = self.tally.take_if(|tally| tally.is_conclusive(now)) else {
            return false;
        };
        let is_jammed = tally.starved > tally.completed;
        if is_jammed {
            self.hold = Some(Hold::new(now, tally.patience()));
        }
        is_jammed
    }
}

impl Tally {
    const fn new(began: Instant) -> Self {
        Self { began, starved: 0, completed: 0, longest_waits: [None; OUTLIERS + 1] }
    }

    fn add_starved(&mut self, waited: Option<Duration>) {
        self.starved += 1;
        self.longest_waits[0] = self.longest_waits[0].max(waited);
        self.longest_waits.sort_unstable();
    }

    fn is_conclusive(&self, now: Instant) -> bool {
        self.starved >= MIN_STARVED && now.saturating_duration_since(self.began) >= MIN_TALLY_TIME
    }

    /// Returns how long callers wait. It is unknown if the pool's own timeout ends their calls.
    const fn patience(&self) -> Option<Duration> {
        self.longest_waits[0]
    }
}

impl Hold {
    fn new(now: Instant, patience: Option<Duration>) -> Self {
        // The calls in the pool's queue have to time out first, and then others have to connect.
        let length = patience.map_or(HOLD_FOR, |patience| HOLD_FOR.max(patience.saturating_mul(2)));
        let max_wait = patience.map_or(length, |patience| patience.saturating_add(patience / 8));
        Self { until: now.saturating_add(length), max_wait, outlasting: Tally::new(now) }
    }

    /// Restarts the hold if it has underestimated how long callers wait. That happens because the
    /// shortest timeouts fire first. The other calls would bypass every hold, and sustain the jam.
    fn record_cut_short(&mut self, waited: Duration, now: Instant) {
        if now >= self.until || waited <= self.max_wait {
            return;
        }

        self.outlasting.add_starved(Some(waited));
        if self.outlasting.starved >= MIN_STARVED {
            *self = Self::new(now, self.outlasting.patience());
        }
    }
}

/// A call's place, among the held calls or in the pool.
pub(crate) struct Turn<'a> {
    jam: &'a Jam,
    rt: &'a DynRuntime,
    schema: &'a Schema,
    number: u64,
    began: Instant,
    outcome: Outcome,
}

impl Turn<'_> {
    pub(crate) fn end(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let now = self.rt.now();
        let pool_size = self.jam.pool_size;

        let mut state = self.jam.state.lock();
        let sender = state.leave(self.number, now, pool_size);
        let has_queue = state.in_pool > pool_size;
        let starts_hold = has_queue && state.record(self.outcome, self.began, now);
        let warns = starts_hold && state.warnings.admits(now);
        drop(state);

        drop(sender);
        if warns {
            log::pool_is_jammed(self.schema.name(), pool_size);
        }
    }
}
