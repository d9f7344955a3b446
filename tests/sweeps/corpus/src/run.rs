//! One run of a service, as discrete events. A call is identified by its index in the traffic.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use crate::limit::{Admission, Ending, Limit, Limiter};
use crate::score::{Score, Tally};
use crate::service::{Backend, Call, Patience, Service, latencies, ticks};

/// How long the backend takes to reject a call.
const REJECTION: u32 = ticks(0.05);

pub(crate) fn run(service: &Service, calls: &[Call], limit: Limit) -> Score {
    let mut world = World::new(service, calls, limit);
    for (id, call) in calls.iter().enumerate() {
        world.advance_to(call.arrival);
        world.arrive(id);
    }

    // Calls that end after the traffic has stopped still count, if they were sent before.
    for client in &mut world.clients {
        client.waiting.clear();
    }
    world.advance_to(world.now + world.time_limit + 1);
    world.tally.score(service)
}

struct World<'a> {
    service: &'a Service,
    calls: &'a [Call],
    states: Vec<State>,
    /// Empty unless the calls have a deadline.
    admissions: Vec<Option<Admission>>,
    clients: Vec<Client>,
    now: u32,
    max_wait: u32,
    /// The deadline or the timeout.
    time_limit: u32,
    has_deadline: bool,
    /// The calls that have a worker, by their end.
    running: BinaryHeap<Reverse<Timer>>,
    queued: VecDeque<usize>,
    /// The delays of these two are constant, so they are in order.
    rejections: VecDeque<Timer>,
    expiries: VecDeque<Timer>,
    tally: Tally,
}

struct Client {
    limiter: Limiter,
    waiting: VecDeque<usize>,
}

/// The state of a call for its caller. The backend may still work on one that has ended.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Waiting,
    SentAt(u32),
    Ended,
}

/// A time in the high half, and a call in the low half, so that one comparison orders two timers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer(u64);

impl Timer {
    const NEVER: Self = Self(u64::MAX);

    fn new(due: u32, id: usize) -> Self {
        Self((u64::from(due) << 32) | id as u64)
    }

    fn due(self) -> u32 {
        (self.0 >> 32) as u32
    }

    fn id(self) -> usize {
        self.0 as u32 as usize
    }
}

impl<'a> World<'a> {
    fn new(service: &'a Service, calls: &'a [Call], limit: Limit) -> Self {
        let (max_wait, time_limit, has_deadline) = match service.patience {
            Patience::Timeout { wait, timeout } => (wait, timeout, false),
            Patience::Deadline(deadline) => (deadline, deadline, true),
        };
        let client = |number| {
            let first = calls.iter().find(|call| usize::from(call.client) == number);
            let joined = service.instant(first.map_or(0, |call| call.arrival));
            Client { limiter: Limiter::new(limit, joined), waiting: VecDeque::new() }
        };

        Self {
            service,
            calls,
            states: vec![State::Waiting; calls.len()],
            admissions: vec![None; if has_deadline { calls.len() } else { 0 }],
            clients: (0..service.clients).map(client).collect(),
            now: 0,
            max_wait: ticks(max_wait),
            time_limit: ticks(time_limit),
            has_deadline,
            running: BinaryHeap::new(),
            queued: VecDeque::new(),
            rejections: VecDeque::new(),
            expiries: VecDeque::new(),
            tally: Tally::new(service),
        }
    }

    fn advance_to(&mut self, until: u32) {
        loop {
            let finish = self.running.peek().map_or(Timer::NEVER, |next| next.0);
            let rejection = self.rejections.front().copied().unwrap_or(Timer::NEVER);
            let expiry = self.expiries.front().copied().unwrap_or(Timer::NEVER);
            let next = finish.due().min(rejection.due()).min(expiry.due());
            self.now = next.min(until);

            if next > until {
                return;
            } else if next == finish.due() {
                self.running.pop();
                self.start_queued();
                self.end(finish.id(), Ending::Success);
            } else if next == rejection.due() {
                self.rejections.pop_front();
                self.end(rejection.id(), Ending::Overload);
            } else {
                self.expire(expiry.id());
            }
        }
    }

    fn expire(&mut self, id: usize) {
        self.end(id, if self.has_deadline { Ending::CutOff } else { Ending::Overload });

        // Most calls end in time, so skip their timers together.
        while self.expiries.front().is_some_and(|next| self.states[next.id()] == State::Ended) {
            self.expiries.pop_front();
        }
    }

    fn arrive(&mut self, id: usize) {
        let call = self.calls[id];
        self.tally.arrive(call);
        if self.has_deadline {
            self.expiries.push_back(Timer::new(self.now + self.time_limit, id));
        }

        let client = &mut self.clients[usize::from(call.client)];
        if client.limiter.has_room() {
            self.send(id);
        } else if self.max_wait > 0 {
            client.waiting.push_back(id);
        }
    }

    fn send(&mut self, id: usize) {
        let call = self.calls[id];
        self.clients[usize::from(call.client)].limiter.acquire();
        self.states[id] = State::SentAt(self.now);

        let now = latencies(self.now);
        let is_free = self.queued.is_empty() && self.running.len() < self.service.workers_at(now);
        let is_full = !is_free && self.queued.len() >= self.service.max_queued();
        if call.is_rejected || is_full || self.service.is_down(now) {
            self.rejections.push_back(Timer::new(self.now + REJECTION, id));
            return;
        }

        if !self.has_deadline {
            self.expiries.push_back(Timer::new(self.now + self.time_limit, id));
        }
        self.queued.push_back(id);
        self.start_queued();
    }

    fn start_queued(&mut self) {
        let now = latencies(self.now);
        while self.running.len() < self.service.workers_at(now) {
            let Some(id) = self.queued.pop_front() else { return };
            if self.service.backend == Backend::Cancels && self.states[id] == State::Ended {
                continue;
            }

            let calls = self.running.len() + self.queued.len() + 1;
            let end = self.service.finish(now, latencies(self.calls[id].cost), calls);
            self.running.push(Reverse(Timer::new(ticks(end).max(self.now), id)));
        }
    }

    fn end(&mut self, id: usize, ending: Ending) {
        let state = std::mem::replace(&mut self.states[id], State::Ended);
        let State::SentAt(sent) = state else { return };
        let call = self.calls[id];
        if ending == Ending::Success {
            self.tally.succeed(call, self.now);
        }

        let service = self.service;
        let limiter = &mut self.clients[usize::from(call.client)].limiter;
        let admission = self.admissions.get(id).copied().flatten();
        if let Some(admission) = admission {
            limiter.record_waited(admission, service.instant(self.now), ending);
        }
        let begun = service.client_clock(sent);
        limiter.release(begun, service.client_clock(self.now), ending, admission);

        self.tally.observe_limit(limiter.limit());
        self.serve_waiters(call.client.into());
    }

    fn serve_waiters(&mut self, client: usize) {
        while self.clients[client].limiter.has_room() {
            let Some(id) = self.clients[client].waiting.pop_front() else { return };
            let is_waiting = self.now - self.calls[id].arrival < self.max_wait;
            if is_waiting && (!self.has_deadline || self.admit(client, id)) {
                self.send(id);
            }
        }
    }

    /// Returns whether the rule for late calls admits a waiter.
    fn admit(&mut self, client: usize, id: usize) -> bool {
        let Client { limiter, waiting } = &self.clients[client];
        let deadline = |id: usize| self.service.instant(self.calls[id].arrival + self.time_limit);
        let now = self.service.instant(self.now);
        let waited = now - self.service.instant(self.calls[id].arrival);
        let last = waiting.back().copied().map(deadline);

        self.admissions[id] = limiter.admit(now, waited, deadline(id) - now, last);
        self.admissions[id].is_some()
    }
}
