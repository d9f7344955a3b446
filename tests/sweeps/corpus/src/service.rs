//! A service and its traffic.
//!
//! An `f64` time is in *latencies*: multiples of the mean time of a call without load. A `u32` time
//! is in ticks.

use crate::Instant;
use crate::random::Rng;

const TICKS_PER_LATENCY: f64 = 100_000.0;

/// The fractions of a run at which the disturbance begins, and at which late clients join.
const DISTURBED_FROM: f64 = 0.3;
const JOIN_AT: f64 = 0.4;

/// The latencies from the end of one pause to the start of the next.
const BETWEEN_PAUSES: f64 = 300.0;

/// Each arrival draws one of about this many tickets, which the clients hold by their shares.
const TICKETS: f64 = 6_000.0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Service {
    pub(crate) workers: u32,
    /// The length of one latency.
    pub(crate) millis: u64,
    /// Each has its own limiter.
    pub(crate) clients: usize,
    /// Whether client `n` sends `1/n` as much as the first.
    pub(crate) is_unequal: bool,
    /// Whether every third client joins late.
    pub(crate) has_late_clients: bool,
    pub(crate) shape: Shape,
    /// The traffic of all clients, as a fraction of the capacity.
    pub(crate) load: f64,
    pub(crate) backend: Backend,
    /// The fraction of calls that are rejected whatever the load.
    pub(crate) errors: f64,
    pub(crate) patience: Patience,
    /// The disturbance, which says what `size` and `length` mean.
    pub(crate) event: Event,
    pub(crate) size: f64,
    pub(crate) length: f64,
    /// When the traffic stops.
    pub(crate) end: f64,
}

/// The distribution of the calls' costs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    /// Within 20 % of the mean.
    Even,
    /// Log-normal, with p99 at 3.5 medians.
    Tail,
    /// Log-normal, with p99 at 10 medians.
    LongTail,
    Exponential,
    /// A fifth of the calls cost 15 times as much.
    Misses,
    /// One call in a hundred costs 20 times as much.
    RareSlow,
}

/// What the backend does with more calls than it has workers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Backend {
    /// It queues up to 50 per worker, and runs them even if their callers have timed out.
    Queues,
    /// Like `Queues`, but it skips the calls whose callers have timed out.
    Cancels,
    /// Like `Queues`, but work slows by the square root of the calls per worker, up to 4 times.
    Thrashes,
    /// It queues one per four workers, and rejects the others immediately.
    Rejects,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Patience {
    /// `max_wait` on the limiter, and a timeout around the call, which reports an overload.
    Timeout { wait: f64, timeout: f64 },
    /// One deadline for the wait and the call.
    Deadline(f64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Event {
    Steady,
    /// Calls are `size` times slower for `length`.
    Slowdown,
    /// Calls are `size` times slower from then on.
    Lasting,
    /// Calls are `size` times slower for `length`, then normal for `length`, and so on.
    Flapping,
    /// Traffic is `size` times higher for `length`.
    Spike,
    /// Every call is rejected for `length`.
    Outage,
    /// The backend keeps freezing for `length`.
    Pause,
    /// The clients' clocks jump by ten times `length`, with calls in flight.
    Stall,
    /// Only one in `size` workers is left, for three times `length`.
    LostWorkers,
}

#[derive(Clone, Copy)]
pub(crate) struct Call {
    pub(crate) arrival: u32,
    pub(crate) cost: u32,
    pub(crate) client: u8,
    pub(crate) is_rejected: bool,
}

impl Service {
    /// Returns random arrivals that don't wait for replies. Every limit gets the same ones.
    pub(crate) fn traffic(&self, rng: &mut Rng) -> Vec<Call> {
        let share = |client: usize| if self.is_unequal { 1.0 / (client + 1) as f64 } else { 1.0 };
        let total: f64 = (0..self.clients).map(share).sum();
        let tickets =
            |client| vec![client as u8; (TICKETS * share(client) / total).round() as usize];
        let lottery = Vec::from_iter((0..self.clients).flat_map(tickets));

        let mut now = 0.0;
        let mut calls = Vec::new();
        loop {
            let spike = if self.is_in(Event::Spike, now) { self.size } else { 1.0 };
            now += rng.exponential() / (f64::from(self.workers) * self.load * spike);
            if now >= self.end {
                return calls;
            }

            let client = rng.pick(&lottery);
            let is_late = self.has_late_clients && client % 3 == 1;
            if !is_late || now >= JOIN_AT * self.end {
                let cost = ticks(self.shape.draw(rng));
                let is_rejected = rng.unit() < self.errors;
                calls.push(Call { arrival: ticks(now), cost, client, is_rejected });
            }
        }
    }

    pub(crate) fn workers_at(&self, now: f64) -> usize {
        if self.is_in(Event::LostWorkers, now) {
            (f64::from(self.workers) / self.size).max(1.0) as usize
        } else {
            self.workers as usize
        }
    }

    pub(crate) fn max_queued(&self) -> usize {
        match self.backend {
            Backend::Rejects => self.workers as usize / 4,
            _ => 50 * self.workers as usize,
        }
    }

    pub(crate) fn is_down(&self, now: f64) -> bool {
        self.is_in(Event::Outage, now)
    }

    /// Returns when work that starts `now` ends, with this many `calls` in the backend.
    pub(crate) fn finish(&self, now: f64, mut cost: f64, calls: usize) -> f64 {
        if self.backend == Backend::Thrashes {
            cost *= (calls as f64 / self.workers_at(now) as f64).clamp(1.0, 16.0).sqrt();
        }

        match self.event {
            Event::Slowdown | Event::Lasting | Event::Flapping if self.is_in(self.event, now) => {
                now + cost * self.size
            }
            Event::Pause if self.since_disturbance(now + cost) >= 0.0 => {
                let period = BETWEEN_PAUSES + self.length;
                let last_pause = now + cost - self.since_disturbance(now + cost) % period;
                if now < last_pause {
                    now + cost + self.length
                } else {
                    now.max(last_pause + self.length) + cost
                }
            }
            _ => now + cost,
        }
    }

    /// Returns when the slowdown ends, if there is exactly one.
    pub(crate) fn end_of_slowdown(&self) -> Option<f64> {
        (self.event == Event::Slowdown).then_some(DISTURBED_FROM * self.end + self.length)
    }

    pub(crate) fn instant(&self, time: u32) -> Instant {
        Instant(u64::from(time) * self.millis * (1e6 / TICKS_PER_LATENCY) as u64)
    }

    /// Returns what the clients' clocks show, which includes their stall.
    pub(crate) fn client_clock(&self, time: u32) -> Instant {
        let has_stalled = self.is_in(Event::Stall, latencies(time));
        self.instant(if has_stalled { time + ticks(10.0 * self.length) } else { time })
    }

    /// This is negative before the disturbance.
    fn since_disturbance(&self, now: f64) -> f64 {
        now - DISTURBED_FROM * self.end
    }

    fn is_in(&self, event: Event, now: f64) -> bool {
        let since = self.since_disturbance(now);
        if self.event != event || since < 0.0 {
            return false;
        }

        match event {
            Event::Lasting | Event::Stall => true,
            Event::Flapping => ((since / self.length) as u32).is_multiple_of(2),
            Event::LostWorkers => since < 3.0 * self.length,
            _ => since < self.length,
        }
    }
}

impl Shape {
    /// Returns a sample with a mean of 1.
    fn draw(self, rng: &mut Rng) -> f64 {
        let (slow_rate, slow_cost) = match self {
            Self::Exponential => return rng.exponential(),
            Self::Tail => return rng.log_normal(0.54),
            Self::LongTail => return rng.log_normal(1.0),
            Self::Even => (0.0, 1.0),
            Self::Misses => (0.2, 15.0),
            Self::RareSlow => (0.01, 20.0),
        };
        let cost = if rng.unit() < slow_rate { slow_cost } else { 1.0 };
        cost * (0.8 + 0.4 * rng.unit()) / (1.0 + slow_rate * (slow_cost - 1.0))
    }
}

pub(crate) const fn ticks(latencies: f64) -> u32 {
    (latencies * TICKS_PER_LATENCY) as u32
}

pub(crate) fn latencies(ticks: u32) -> f64 {
    f64::from(ticks) * (1.0 / TICKS_PER_LATENCY)
}
