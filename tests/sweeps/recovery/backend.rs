//! A server with a fixed number of workers, which also serves the calls whose callers have left.

use std::future::pending;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::{Instant, Runtime};
use mtaio_sim::net::Host;
use mtaio_test::Rng;

use super::plan::{Disturbance, Plan};

#[derive(Clone)]
pub(super) struct Server(Arc<Mutex<State>>);

#[derive(Clone, Copy)]
pub(super) enum Reply {
    Ok,
    Unavailable,
    RetryAfter(Duration),
}

struct State {
    latency: Duration,
    rng: Rng,
    /// When each worker will have finished its calls. The queue has no limit.
    busy_until: Vec<Instant>,
    disturbance: Option<Disturbance>,
    period: Range<Instant>,
}

impl Server {
    /// Creates one of the plan's servers, which has the `disturbance` during `period`.
    pub(super) fn new(
        plan: &Plan,
        rng: Rng,
        disturbance: Option<Disturbance>,
        period: Range<Instant>,
    ) -> Self {
        let busy_until = vec![Instant::ZERO; (plan.workers / plan.client.servers()) as usize];
        let state = State { latency: plan.latency, rng, busy_until, disturbance, period };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Makes one call for a batch of `items`. Each item after the first takes half as long.
    pub(super) async fn call(&self, caller: &Host, items: usize) -> Reply {
        let Some((end, reply)) = self.0.lock().unwrap().accept(caller.now(), items) else {
            return pending().await;
        };
        caller.sleep_until(end).await;
        reply
    }

    /// The fraction of its workers that are busy.
    pub(super) fn load(&self, now: Instant) -> f64 {
        let state = self.0.lock().unwrap();
        let busy = state.busy_until.iter().filter(|end| **end > now).count();
        busy as f64 / state.busy_until.len() as f64
    }
}

impl State {
    /// Returns the reply to a new call and its time, unless the call is lost.
    fn accept(&mut self, now: Instant, items: usize) -> Option<(Instant, Reply)> {
        let soon = now + self.latency / 20;
        match self.disturbance.filter(|_| self.period.contains(&now)) {
            Some(Disturbance::Outage) => Some((soon, Reply::Unavailable)),
            Some(Disturbance::Throttling { retry_after }) => {
                Some((soon, Reply::RetryAfter(retry_after)))
            }
            Some(Disturbance::Hang { keeps_calls: false }) => None,
            _ => Some((self.enqueue(now, items), Reply::Ok)),
        }
    }

    fn enqueue(&mut self, now: Instant, items: usize) -> Instant {
        // Half of the latency is fixed, and the other half is exponentially distributed.
        let variation = (1.0 + exponential(&mut self.rng)) / 2.0;
        let work = self.latency.mul_f64(variation * (1 + items) as f64 / 2.0);

        let worker = self.busy_until.iter_mut().min().unwrap();
        let start = now.max(*worker);
        *worker = match self.disturbance.filter(|_| self.period.contains(&start)) {
            Some(Disturbance::Hang { .. }) => self.period.end + work,
            // What is left of the call when the slowdown ends takes its usual time.
            Some(Disturbance::Slowdown { factor }) => {
                let done_by_then = (self.period.end - start) / factor;
                match work.checked_sub(done_by_then) {
                    Some(rest) => self.period.end + rest,
                    None => start + work * factor,
                }
            }
            _ => start + work,
        };
        *worker
    }
}

/// Draws from an exponential distribution with a mean of 1.
pub(super) fn exponential(rng: &mut Rng) -> f64 {
    const STEPS: u64 = 1 << 53;
    -((rng.below(STEPS) + 1) as f64 / STEPS as f64).ln()
}
