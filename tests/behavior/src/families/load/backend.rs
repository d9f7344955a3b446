//! A service with a limited number of workers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mtaio::{Instant, Runtime, RuntimeExt};
use parking_lot::Mutex;

use crate::world::{World, ms};

const DISTURBED_SECONDS: Range<u64> = 20..70;

pub(super) struct Backend {
    pub(super) w: World,
    pub(super) name: &'static str,
    pub(super) latency: Duration,
    /// Whether all calls take nearly the same time.
    pub(super) is_steady: bool,
    /// The share of calls that need no worker, as cache hits don't.
    pub(super) quick_percent: u64,
    pub(super) workers: usize,
    /// With a queue, calls wait for a worker, and are finished even if their caller has left.
    /// Without one, they slow each other down, and end with their caller.
    pub(super) has_queue: bool,
    pub(super) disturbance: &'static str,
    pub(super) work: Work,
}

/// The calls that a service has accepted.
#[derive(Default)]
pub(super) struct Work {
    /// Each running call holds a clone.
    running: Arc<()>,
    /// When each busy worker will have finished its part of the queue.
    busy_until: Mutex<Vec<Instant>>,
}

impl Backend {
    /// A service that never slows down.
    pub(super) fn new(w: &World, name: &'static str) -> Self {
        Self {
            w: w.clone(),
            name,
            latency: ms(100),
            is_steady: false,
            quick_percent: 0,
            workers: usize::MAX,
            has_queue: false,
            disturbance: "none",
            work: Work::default(),
        }
    }

    pub(super) async fn serve(&self, id: u64) -> &'static str {
        let Self { w, name, .. } = self;
        if w.pick((name, "quick", id)) % 100 < self.quick_percent {
            w.sleep(w.about(ms(2), (name, id))).await;
            return "ok";
        }

        let mut latency = self.latency;
        let mut workers = self.workers;
        match self.disturbance {
            _ if !self.is_disturbed() => {}
            "hang" => {
                w.sleep(ms(30_000)).await;
                return "hung";
            }
            "overload" if w.draw((name, "fault", id)) % 3 == 0 => return "overloaded",
            "slow" => latency *= 3,
            // A call still fits into its deadline, but only if it has hardly waited.
            "crawl" => latency = ms(750),
            "few_workers" => workers /= 8,
            _ => {}
        }

        let key = (name, id);
        let latency = if self.is_steady { w.nearly(latency, key) } else { w.about(latency, key) };
        if self.has_queue {
            w.sleep_until(self.enqueue(latency, workers)).await;
        } else {
            let slowdown = Arc::strong_count(&self.work.running) as f64 / workers as f64;
            let _running = Arc::clone(&self.work.running);
            w.sleep(latency.mul_f64(slowdown.max(1.0))).await;
        }
        "ok"
    }

    /// Gives a call to the first worker that is free, and returns when it will be finished.
    fn enqueue(&self, latency: Duration, workers: usize) -> Instant {
        let mut start = self.w.now();
        let mut busy_until = self.work.busy_until.lock();
        while let Some(&free) = busy_until.first() {
            if free > start && busy_until.len() < workers {
                break;
            }
            start = start.max(free);
            busy_until.remove(0);
        }

        let end = start + latency;
        let position = busy_until.partition_point(|other| *other <= end);
        busy_until.insert(position, end);
        end
    }

    pub(super) fn is_disturbed(&self) -> bool {
        self.disturbance != "none" && DISTURBED_SECONDS.contains(&self.second())
    }

    pub(super) fn second(&self) -> u64 {
        (self.w.now() - Instant::ZERO).as_secs()
    }
}
