//! Runs a scenario on a real limiter, in the simulator.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::limit::{ConcurrencyLimiter, LimiterExt};
use mtaio::time::Deadline;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

use super::dice::Dice;
use super::scenario::{Arrivals, Disturbance, Scenario};

/// A time after the end of every scenario.
const NEVER: f64 = 1e6;

#[derive(Clone, Copy)]
pub(super) enum Mode {
    RejectLateCalls,
    AdmitLateCalls,
}

/// By class, and then by phase.
pub(super) type Tally = Vec<[Counts; 3]>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) offered: u32,
    pub(super) served: u32,
    /// The calls that failed before their deadline.
    pub(super) rejected: u32,
}

impl Counts {
    pub(super) fn success_rate(self) -> f64 {
        f64::from(self.served) / f64::from(self.offered)
    }
}

pub(super) fn run(scenario: &Scenario, mode: Mode) -> Tally {
    // Calls are still running at the end.
    let explore = Explore::new().allow_leaks().max_polls(200_000_000);
    let tally = explore.run_seed(scenario.seed, async |rt| {
        let world = Arc::new(World::new(&rt, scenario, mode));
        let mut tasks = Vec::new();
        for (index, class) in scenario.classes.iter().enumerate() {
            let mut dice = Dice::new(scenario.seed, 1 + index as u64);
            match class.arrivals {
                Arrivals::Open(rate) => {
                    tasks.push(rt.spawn(Arc::clone(&world).call_at_random(index, rate, dice)));
                }
                Arrivals::Looping(count) => {
                    for _ in 0..count {
                        tasks.push(
                            rt.spawn(Arc::clone(&world).call_in_a_loop(index, dice.fraction())),
                        );
                    }
                }
            }
        }

        rt.sleep_until(world.at(scenario.end())).await;
        world.tally.lock().unwrap().clone()
    });
    tally.unwrap_or_else(|failure| panic!("{failure}"))
}

struct World {
    rt: Sim,
    start: Instant,
    scenario: Scenario,
    limiter: ConcurrencyLimiter,
    /// When each of the service's workers is free. They have one queue.
    workers: Mutex<Vec<f64>>,
    /// The number of each class's next call.
    numbers: Vec<AtomicU64>,
    tally: Mutex<Tally>,
}

impl World {
    fn new(rt: &Sim, scenario: &Scenario, mode: Mode) -> Self {
        let limiter = ConcurrencyLimiter::new(rt, scenario.limit).unwrap();
        Self {
            rt: rt.clone(),
            start: rt.now(),
            scenario: scenario.clone(),
            limiter: match mode {
                Mode::RejectLateCalls => limiter,
                Mode::AdmitLateCalls => limiter.admit_late_calls(),
            },
            workers: Mutex::new(vec![0.0; scenario.workers as usize]),
            numbers: scenario.classes.iter().map(|_| AtomicU64::new(1)).collect(),
            tally: Mutex::new(vec![Default::default(); scenario.classes.len()]),
        }
    }

    async fn call_at_random(self: Arc<Self>, class: usize, rate: f64, mut dice: Dice) {
        let mut arrival = 0.0;
        loop {
            arrival = self.scenario.next_arrival(&mut dice, rate, arrival);
            self.rt.sleep_until(self.at(arrival)).await;
            let world = Arc::clone(&self);
            self.rt.spawn(async move { world.call(class).await }).detach();
        }
    }

    async fn call_in_a_loop(self: Arc<Self>, class: usize, first: f64) {
        self.rt.sleep_until(self.at(first)).await;
        loop {
            self.call(class).await;
            if self.scenario.pauses {
                self.rt.sleep(ms(1)).await;
            }
        }
    }

    async fn call(&self, class: usize) {
        let began = self.now();
        let number = self.numbers[class].fetch_add(1, Ordering::Relaxed);
        let deadline = self.scenario.classes[class].deadline.map_or(NEVER, |time| began + time);

        let call = self.limiter.run(async {
            let work = self.scenario.work(class, number, self.now());
            let reply = work.map_or(NEVER, |work| self.schedule(work, deadline));
            self.rt.sleep_until(self.at(reply)).await;
        });
        let is_served = if deadline < NEVER {
            Deadline::at(self.at(deadline)).run(&self.rt, call).await == Ok(Ok(()))
        } else {
            call.await.is_ok()
        };

        if let Some(phase) = self.scenario.phase(began) {
            let counts = &mut self.tally.lock().unwrap()[class][phase as usize];
            counts.offered += 1;
            counts.served += u32::from(is_served);
            counts.rejected += u32::from(!is_served && self.rt.now() < self.at(deadline));
        }
    }

    /// Gives `work` to the first free worker, and returns when it would be done.
    fn schedule(&self, work: f64, deadline: f64) -> f64 {
        let Scenario { disturbance, during, finishes_abandoned, .. } = &self.scenario;
        let now = self.now();
        let mut workers = self.workers.lock().unwrap();
        let starts = workers.iter_mut().zip(0..).map(|(free_at, index)| {
            let start = free_at.max(now);
            let is_lost = matches!(*disturbance, Disturbance::LostWorkers(left) if index >= left);
            (if is_lost && during.contains(&start) { during.end } else { start }, free_at)
        });
        let (start, free_at) = starts.min_by(|a, b| a.0.total_cmp(&b.0)).unwrap();

        if *finishes_abandoned {
            *free_at = start + work;
        } else if start < deadline {
            *free_at = deadline.min(start + work);
        }
        start + work
    }

    fn now(&self) -> f64 {
        (self.rt.now() - self.start).as_secs_f64()
    }

    fn at(&self, time: f64) -> Instant {
        self.start + Duration::from_secs_f64(time)
    }
}
