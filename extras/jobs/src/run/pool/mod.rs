//! Shares workers between the keepers of several queues.
//!
//! A worker is free, *granted* to a keeper for its next take, or running a job. A keeper takes no more jobs than it was
//! granted, so a job never waits for a worker while its lease and its timeout run.
//!
//! # Invariants
//!
//! - The free workers, and the granted and running workers of all members, add up to the size of the pool.
//! - A member runs as many jobs as its keeper has leases.
//! - A worker is only free if no member has more jobs ready than workers granted, or the pool is starting, or it is
//!   reserved during a [turn](turns).

mod outage_log;
mod turns;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use event_listener::Event;
use mtaio::CancellationToken;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use self::outage_log::OutageLog;
use self::turns::{Pace, Turn};
pub(super) use self::turns::{Position, TurnTimer};
use super::until::Until;
use crate::attempt::Running;
use crate::store::{End, Priority, Taken};
use crate::sync::lock;

/// Is called with the name of the queue whenever an attempt has an outcome.
pub(crate) type Observer = Arc<dyn Fn(&'static str, &Running, &End) + Send + Sync>;

pub(crate) struct Pool {
    rt: DynRuntime,
    size: usize,
    pub(super) batches_calls: bool,
    pub(super) until: Until,
    /// Stops all members.
    pub(super) stop: CancellationToken,
    observer: Option<Observer>,
    state: Mutex<State>,
}

struct State {
    free: usize,
    shares: Vec<Share>,
    turn: Option<Turn>,
    /// Grows whenever an attempt ends, since it may have pushed to any queue.
    round: u64,
    /// Counts the times that a member has begun to wait.
    tickets: u64,
    outage_log: OutageLog,
    has_failed: bool,
}

/// What one member has, and what it wants.
struct Share {
    name: &'static str,
    priority: Priority,
    running: usize,
    granted: usize,
    /// How many jobs the queue may have ready. It is 1 if the queue has merely changed, so an empty take holds one worker.
    ready: usize,
    /// When it became ready or last had a worker, and a ticket that orders members with the same time.
    waiting_since: (Instant, u64),
    /// The round in which its last take began, if that found nothing to do.
    done_in: Option<u64>,
    /// Whether its first take has ended.
    has_looked: bool,
    pace: Pace,
    on_grant: Arc<Event>,
}

/// A pool that has no free worker.
pub(crate) struct Congestion {
    /// The member with the most running jobs.
    pub(crate) busiest: &'static str,
    pub(crate) running: usize,
    /// The members that have no worker and want one.
    pub(crate) waiting: Vec<&'static str>,
}

impl Pool {
    pub(crate) fn new(
        rt: &DynRuntime,
        size: usize,
        batches_calls: bool,
        until: Until,
        stop: &CancellationToken,
        observer: Option<Observer>,
    ) -> Self {
        let state = Mutex::new(State {
            free: size,
            shares: Vec::new(),
            turn: None,
            round: 0,
            tickets: 0,
            outage_log: OutageLog::new(),
            has_failed: false,
        });
        Self { rt: rt.clone(), size, batches_calls, until, stop: stop.clone(), observer, state }
    }

    /// Adds a queue. All queues must join before the first one runs, or the pool may stop as idle without them.
    pub(crate) fn join(self: &Arc<Self>, name: &'static str, priority: Priority) -> Member {
        let on_grant = Arc::<Event>::default();
        let shares = &mut lock(&self.state).shares;
        shares.push(Share {
            name,
            priority,
            running: 0,
            granted: 0,
            ready: 0,
            waiting_since: (Instant::ZERO, 0),
            done_in: None,
            has_looked: false,
            pace: Pace::default(),
            on_grant: Arc::clone(&on_grant),
        });
        Member { pool: Arc::clone(self), index: shares.len() - 1, name, on_grant }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn congestion(&self) -> Option<Congestion> {
        let state = lock(&self.state);
        let busiest = state.shares.iter().max_by_key(|share| share.running)?;
        let waiting = state.shares.iter().filter(|share| share.is_asking() && share.running == 0);
        (state.free == 0).then(|| Congestion {
            busiest: busiest.name,
            running: busiest.running,
            waiting: waiting.map(|share| share.name).collect(),
        })
    }

    /// Returns whether a failed call to the store should be logged.
    pub(super) fn should_log_failure(&self, is_permanent: bool) -> bool {
        let (now, mut state) = (self.rt.now(), lock(&self.state));
        if is_permanent {
            return !std::mem::replace(&mut state.has_failed, true);
        }
        state.outage_log.admits_failure(now)
    }

    /// Returns whether a member's first successful call after a failure should be logged.
    pub(super) fn should_log_recovery(&self) -> bool {
        let now = self.rt.now();
        lock(&self.state).outage_log.admits_recovery(now)
    }

    /// Changes the state, and then grants the free workers.
    fn change<T>(&self, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let (now, mut state) = (self.rt.now(), lock(&self.state));
        let result = change(&mut state, now);
        let woken = state.grant(now);
        drop(state);
        for on_grant in woken {
            on_grant.notify(1);
        }
        result
    }
}

impl State {
    /// Grants the free workers, and returns the events of the members that had none, or whose turns have ended.
    fn grant(&mut self, now: Instant) -> Vec<Arc<Event>> {
        let mut woken = Vec::new();
        // Until all members know their backlogs, each gets one worker. Otherwise the first to hear back would get them all.
        let is_starting = self.shares.iter().any(|share| !share.has_looked);
        let may_grow = |share: &Share| !is_starting || share.running + share.granted == 0;
        while self.free > 0 {
            let shares = self.shares.iter().enumerate();
            let asking = shares.filter(|(_, share)| share.is_asking() && may_grow(share));
            let Some((first, share)) = asking.min_by_key(|(_, share)| share.rank()) else { break };
            let chosen = if share.pace.takes_turns() && !is_starting {
                self.choose_in_turn(first, now, &mut woken)
            } else {
                Some(first)
            };
            let Some(index) = chosen else { break };

            self.shares[index].granted += 1;
            self.free -= 1;
            if self.end_full_turn(index) || self.shares[index].granted == 1 {
                woken.push(Arc::clone(&self.shares[index].on_grant));
            }
            self.restart_wait(index, now);
        }
        woken
    }

    /// Moves `started` of a member's granted workers to jobs, and frees those that its `ready` jobs don't need.
    fn settle(&mut self, index: usize, started: usize, ready: usize, now: Instant) {
        let share = &mut self.shares[index];
        let unused = share.granted.saturating_sub(started);
        share.granted = unused.min(ready);
        share.running += started;
        share.has_looked = true;
        self.free += unused - share.granted;
        self.set_ready(index, ready, now);
        self.end_stale_turn(index);
    }

    fn set_ready(&mut self, index: usize, ready: usize, now: Instant) {
        if std::mem::replace(&mut self.shares[index].ready, ready) == 0 {
            self.restart_wait(index, now);
        }
    }

    fn ask(&mut self, index: usize, now: Instant) {
        self.set_ready(index, self.shares[index].ready.max(1), now);
    }

    fn restart_wait(&mut self, index: usize, now: Instant) {
        self.tickets += 1;
        self.shares[index].waiting_since = (now, self.tickets);
    }

    /// Returns whether all members have found nothing to do since the last attempt ended. Those that looked before that are
    /// made to look again.
    fn is_done(&mut self, now: Instant) -> bool {
        if self.shares.iter().any(|share| share.running > 0) {
            return false;
        }
        for index in 0..self.shares.len() {
            if self.shares[index].done_in.take_if(|round| *round < self.round).is_some() {
                self.ask(index, now);
            }
        }
        self.shares.iter().all(|share| share.done_in.is_some())
    }
}

impl Share {
    const fn is_asking(&self) -> bool {
        self.granted < self.ready
    }

    /// What each of its workers counts for, and how much longer than others it has to wait.
    const fn terms(&self) -> (usize, Duration) {
        match self.priority {
            Priority::High => (1, Duration::ZERO),
            Priority::Normal => (4, Duration::from_secs(30)),
            Priority::Low => (16, Duration::from_mins(1)),
        }
    }

    /// The lowest rank gets the next worker.
    fn rank(&self) -> (usize, Instant, u64) {
        let (cost, handicap) = self.terms();
        let (since, ticket) = self.waiting_since;
        ((self.running + self.granted) * cost, since.saturating_add(handicap), ticket)
    }
}

/// One queue's place in a pool.
pub(crate) struct Member {
    pub(super) pool: Arc<Pool>,
    index: usize,
    name: &'static str,
    on_grant: Arc<Event>,
}

impl Member {
    /// Asks for a worker, because the queue has changed or one of its jobs may be due.
    pub(super) fn ask(&self) {
        self.pool.change(|state, now| state.ask(self.index, now));
    }

    pub(super) fn granted(&self) -> usize {
        lock(&self.pool.state).shares[self.index].granted
    }

    pub(super) async fn wait_for_grant(&self) {
        loop {
            let on_grant = self.on_grant.listen();
            if self.granted() > 0 {
                return;
            }
            on_grant.await;
        }
    }

    pub(super) fn round(&self) -> u64 {
        lock(&self.pool.state).round
    }

    /// Records a take. If it found nothing left to do, `done_in` is the round in which it began. The pool stops once all
    /// members are done.
    pub(super) fn took(&self, taken: &Taken, done_in: Option<u64>, may_take_turns: bool) {
        // If the store doesn't say whether more jobs are ready, keep taking for as long as that yields any.
        let has_more = taken.next_due.map_or(!taken.jobs.is_empty(), |due| due.is_zero());
        let waiting = usize::try_from(taken.counts.waiting).unwrap_or(usize::MAX);
        let ready = if has_more { waiting.max(1) } else { 0 };
        let is_done = self.pool.change(|state, now| {
            state.shares[self.index].pace.restart(may_take_turns);
            state.settle(self.index, taken.jobs.len(), ready, now);
            state.shares[self.index].done_in = done_in;
            done_in.is_some() && state.is_done(now)
        });
        if is_done {
            self.pool.stop.cancel();
        }
    }

    /// Returns the granted workers, and stops asking.
    pub(super) fn withdraw(&self) {
        self.pool.change(|state, now| {
            state.shares[self.index].pace.restart(false);
            state.settle(self.index, 0, 0, now);
        });
    }

    /// Frees the worker of an attempt. The outcome may free a key or a slot under a cap, so the queue competes for the worker.
    pub(super) fn ended(&self, attempt: &Running, end: Option<&End>) {
        if let (Some(observer), Some(end)) = (&self.pool.observer, end) {
            observer(self.name, attempt, end);
        }
        self.pool.change(|state, now| {
            state.shares[self.index].running -= 1;
            state.shares[self.index].pace.record_job(now - attempt.taken_at);
            state.free += 1;
            state.round += 1;
            state.ask(self.index, now);
            state.restart_wait(self.index, now);
        });
    }
}
