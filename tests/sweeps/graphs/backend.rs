//! Databases and processors, which also finish the work of cancelled callers.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow};
use mtaio::{Instant, Runtime};
use mtaio_sim::net::Host;
use mtaio_test::Rng;

use super::graph::{Fault, Graph};

/// A fixed number of workers behind a queue without a limit.
struct Workers {
    busy_until: BinaryHeap<Reverse<Instant>>,
}

impl Workers {
    fn new(count: usize) -> Self {
        Self { busy_until: vec![Reverse(Instant::ZERO); count].into() }
    }

    /// Returns when the work will be done. `end_of` gets the time at which it starts.
    fn enqueue(&mut self, now: Instant, end_of: impl FnOnce(Instant) -> Instant) -> Instant {
        let mut worker = self.busy_until.peek_mut().unwrap();
        worker.0 = end_of(worker.0.max(now));
        worker.0
    }
}

/// The processor of one instance, which all of its routes share.
pub(super) struct Processor {
    workers: Mutex<Workers>,
    work: Duration,
}

impl Processor {
    /// An instance that would be busier than the graph's load gets a faster processor.
    pub(super) fn new(graph: &Graph, per_second: f64) -> Self {
        let work = Duration::from_secs_f64(graph.load / per_second).min(graph.work);
        Self { workers: Mutex::new(Workers::new(1)), work }
    }

    pub(super) async fn work(&self, host: &Host) {
        let end = self.workers.lock().unwrap().enqueue(host.now(), |start| start + self.work);
        host.sleep_until(end).await;
    }
}

#[derive(Clone)]
pub(super) struct Database(Arc<Mutex<State>>);

struct State {
    workers: Workers,
    query_time: Duration,
    rng: Rng,
    fault: Fault,
    period: Range<Instant>,
}

impl Database {
    /// Creates the database of `route`. Route 0's database has the graph's fault during `period`.
    pub(super) fn new(graph: &Graph, route: usize, period: Range<Instant>) -> Self {
        // Workers come in whole numbers, so adjust the time of a query to get the exact load.
        let capacity = graph.route_rate(graph.last_hop(), route) / graph.load;
        let workers = (capacity * graph.query_time.as_secs_f64()).round().max(1.0);
        Self(Arc::new(Mutex::new(State {
            workers: Workers::new(workers as usize),
            query_time: Duration::from_secs_f64(workers / capacity),
            rng: Rng::new((graph.seed << 8) | route as u64),
            fault: if route == 0 { graph.fault } else { Fault::None },
            period,
        })))
    }

    pub(super) async fn query(&self, caller: &Host) -> Result<()> {
        let end = self.0.lock().unwrap().accept(caller.now());
        caller.sleep_until(end.ok_or_else(|| anyhow!("connection refused"))?).await;
        Ok(())
    }
}

impl State {
    /// Returns the time of the reply to a new query, or `None` if the query is refused.
    fn accept(&mut self, now: Instant) -> Option<Instant> {
        let fault_at = |time| if self.period.contains(&time) { self.fault } else { Fault::None };
        if fault_at(now) == Fault::DeadDatabase {
            return None;
        }

        // Half of the time is fixed, and the other half is exponentially distributed.
        let work = self.query_time.mul_f64((1.0 + exponential(&mut self.rng)) / 2.0);
        let end = self.workers.enqueue(now, |start| match fault_at(start) {
            Fault::HungDatabase => self.period.end + work,
            // What is left of the query when the fault ends takes its usual time.
            Fault::OverloadedDatabase(factor) => {
                let done_by_then = (self.period.end - start) / factor;
                let rest = work.checked_sub(done_by_then);
                rest.map_or(start + work * factor, |rest| self.period.end + rest)
            }
            _ => start + work,
        });

        match fault_at(now) {
            Fault::DelayedDatabase(delay) => Some(end + delay),
            _ => Some(end),
        }
    }
}

/// Notices a plain `POST` that reaches the last hop twice.
#[derive(Default)]
pub(super) struct Posts {
    seen: BTreeSet<Vec<u8>>,
    pub(super) duplicates: u32,
}

impl Posts {
    pub(super) fn record(&mut self, body: &[u8]) {
        self.duplicates += u32::from(!self.seen.insert(body.to_vec()));
    }
}

/// Draws from an exponential distribution with a mean of 1.
pub(super) fn exponential(rng: &mut Rng) -> f64 {
    const STEPS: u64 = 1 << 53;
    -((rng.below(STEPS) + 1) as f64 / STEPS as f64).ln()
}
