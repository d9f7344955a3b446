//! Lets members take turns, so that each call carries several jobs.
//!
//! This only applies with [`batch_calls`](crate::Workers::batch_calls), to members that have a
//! backlog of quick jobs. The member that gets a free worker also gets the next ones, until it makes
//! its call or has a little more than its share. The others hold their outcomes until their turns.
//!
//! # Invariants
//!
//! - A turn leaves a free worker for each member that has none, since its own jobs may hang.
//! - The holder of the turn has been granted a worker. So its keeper is either in a call, for which
//!   no free worker waits, or has a [`TurnTimer`] that ends the turn.

use std::sync::Arc;
use std::time::Duration;

use event_listener::Event;
use mtaio_runtime::Instant;

use super::{Member, Share, State};
use crate::sync::lock;

/// Members with slower jobs would save few calls, and stay above their shares for long.
const MAX_QUICK_JOB: Duration = Duration::from_millis(100);

/// Quicker calls aren't worth a turn, and tokio's timers couldn't end it in time.
const MIN_CALL_TIME: Duration = Duration::from_millis(1);

/// For how many calls' time a member collects workers.
const CALLS_PER_TURN: u32 = 2;

/// For how many calls' time outcomes wait for their member's next turn.
const CALLS_PER_ROUND: u32 = 12;

/// The limit for both waits together, however slow the store is.
const MAX_DELAY: Duration = Duration::from_millis(25);

/// How far a member may exceed its share, as a fraction of that share and of the pool.
const MAX_EXCESS_OF_SHARE: f64 = 0.6;
const MAX_EXCESS_OF_POOL: f64 = 0.125;

/// A turn collects at most this fraction of the workers, since they idle until its call.
const MAX_IDLE: f64 = 1.0 / 3.0;

/// With fewer members, calls are large anyway, and turns would only keep them from overlapping.
const MIN_RIVALS: usize = 3;

/// Decides how long a keeper delays its next call.
#[derive(Default)]
pub(in crate::run) struct TurnTimer {
    /// How long a call lasts. It is zero unless the member may take turns.
    call_time: Duration,
    delayed_since: Option<Instant>,
}

/// Where a member stands among those that take turns.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::run) enum Position {
    /// It has been granted no worker, and its turn will come.
    Waiting,
    /// It has been collecting workers since this time.
    Collecting(Instant),
    /// It has nothing to wait for.
    Ready,
}

/// The member that is collecting workers for its next call.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    holder: usize,
    since: Instant,
}

/// How a member's jobs and calls have been going.
#[derive(Default)]
pub(super) struct Pace {
    /// Whether it has a backlog whose calls should be batched.
    has_backlog: bool,
    /// Whether its last job was quick.
    is_quick: bool,
    /// Whether one of its jobs has ended since its last take.
    is_moving: bool,
    /// Whether its keeper has stopped waiting for a turn, to make a call.
    is_calling: bool,
}

impl TurnTimer {
    pub(in crate::run) const fn new(call_time: Duration) -> Self {
        Self { call_time, delayed_since: None }
    }

    pub(in crate::run) fn is_enabled(&self) -> bool {
        self.call_time >= MIN_CALL_TIME
    }

    /// Returns until when to wait for a turn, or for more workers during one.
    pub(in crate::run) fn delay(&mut self, position: Position, now: Instant) -> Option<Instant> {
        let delayed_since = *self.delayed_since.get_or_insert(now);
        let deadline = match position {
            Position::Waiting => delayed_since.saturating_add(self.call_time * CALLS_PER_ROUND),
            Position::Collecting(since) => since.saturating_add(self.call_time * CALLS_PER_TURN),
            Position::Ready => return None,
        };
        let deadline = deadline.min(delayed_since.saturating_add(MAX_DELAY));
        (now < deadline).then_some(deadline)
    }
}

impl Pace {
    pub(super) const fn takes_turns(&self) -> bool {
        self.has_backlog && self.is_quick
    }

    pub(super) fn restart(&mut self, has_backlog: bool) {
        *self = Self { has_backlog, is_quick: self.is_quick, ..Self::default() };
    }

    pub(super) fn record_job(&mut self, duration: Duration) {
        self.is_moving = true;
        self.is_quick = duration < MAX_QUICK_JOB;
    }
}

impl Member {
    pub(in crate::run) fn position(&self) -> Position {
        let state = lock(&self.pool.state);
        let share = &state.shares[self.index];
        match state.turn {
            Some(turn) if turn.holder == self.index => Position::Collecting(turn.since),
            _ if share.pace.takes_turns() && share.granted == 0 => Position::Waiting,
            _ => Position::Ready,
        }
    }

    pub(in crate::run) async fn wait_while_in(&self, position: Position) {
        loop {
            let on_grant = self.on_grant.listen();
            if self.position() != position {
                return;
            }
            on_grant.await;
        }
    }

    /// Lets the next member collect workers.
    pub(in crate::run) fn end_turn(&self) {
        self.pool.change(|state, _| {
            state.shares[self.index].pace.is_calling = true;
            state.turn.take_if(|turn| turn.holder == self.index);
        });
    }
}

impl State {
    /// Returns who gets a free worker that is due to the member `first`, or `None` to keep it free.
    pub(super) fn choose_in_turn(
        &mut self,
        first: usize,
        now: Instant,
        woken: &mut Vec<Arc<Event>>,
    ) -> Option<usize> {
        if let Some(Turn { holder, .. }) = self.turn {
            let mut unserved = self.shares.iter().filter(|share| share.is_unserved());
            if self.free > unserved.clone().count() {
                return Some(holder);
            }
            if unserved.all(|share| share.pace.takes_turns()) && self.expects_workers(holder) {
                return None;
            }
            woken.push(Arc::clone(&self.shares[holder].on_grant));
        }

        self.turn = Some(Turn { holder: first, since: now });
        Some(first)
    }

    /// Ends a member's turn if it may have no more workers, and returns whether it did.
    pub(super) fn end_full_turn(&mut self, index: usize) -> bool {
        let is_full = self.turn.is_some_and(|turn| turn.holder == index) && !self.has_room(index);
        self.turn.take_if(|_| is_full).is_some()
    }

    /// Ends a turn that began during a member's call, unless the call has left it a use.
    pub(super) fn end_stale_turn(&mut self, index: usize) {
        let share = &self.shares[index];
        if share.granted == 0 || !share.is_asking() || !share.pace.takes_turns() {
            self.turn.take_if(|turn| turn.holder == index);
        }
    }

    /// All members may exceed their shares by the same factor, which preserves the priorities'
    /// ratio. One whose jobs may be hanging gets only its share.
    fn has_room(&self, index: usize) -> bool {
        let share = &self.shares[index];
        let capacity = self.capacity();
        let largest = self.rivals().map(Share::weight).fold(0.0, f64::max);
        let max_excess = MAX_EXCESS_OF_POOL * capacity / self.fair_share(largest);
        let excess = if share.pace.is_moving { max_excess.min(MAX_EXCESS_OF_SHARE) } else { 0.0 };
        let limit = (self.fair_share(share.weight()) * (1.0 + excess)) as usize;

        self.has_turns()
            && share.is_asking()
            && share.running + share.granted < limit
            && share.granted < (capacity * MAX_IDLE) as usize
    }

    /// Returns whether a turn that can't have the free workers should wait for others.
    fn expects_workers(&self, holder: usize) -> bool {
        let share = &self.shares[holder];
        let has_quick_jobs = self.rivals().any(|rival| rival.running > 0);
        let is_short = share.granted < self.fair_share(share.weight()) as usize;
        !share.pace.is_calling && (has_quick_jobs || is_short)
    }

    fn has_turns(&self) -> bool {
        self.rivals().count() >= MIN_RIVALS
    }

    /// Returns the members that take turns.
    fn rivals(&self) -> impl Iterator<Item = &Share> {
        self.shares.iter().filter(|share| share.pace.takes_turns())
    }

    /// Returns how many workers the rivals share. The others may be held by slow jobs.
    fn capacity(&self) -> f64 {
        (self.free + self.rivals().map(|rival| rival.running + rival.granted).sum::<usize>()) as f64
    }

    /// Returns how many workers are due to a rival with this weight.
    fn fair_share(&self, weight: f64) -> f64 {
        self.capacity() * weight / self.rivals().map(Share::weight).sum::<f64>()
    }
}

impl Share {
    const fn is_unserved(&self) -> bool {
        self.is_asking() && self.running + self.granted == 0
    }

    fn weight(&self) -> f64 {
        let (cost, _) = self.terms();
        1.0 / cost as f64
    }
}
