//! Fleets of batch writers in front of one sink.
//!
//! After a disturbance, every writer sends a full batch. If those time out behind each other, the
//! sink still works through them, and their retries keep it overloaded. The default timeout grows
//! until it covers that queue, and each writer has only one call in it, so the loop ends.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, anyhow};
use mtaio::batch::BatchWriter;
use mtaio::{Instant, RetryAfter, Runtime, RuntimeExt};
use mtaio_sim::net::{Host, Net};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Rng, ms};

use super::backend::{Reply, Server, exponential};
use super::plan::{Client, Disturbance, Plan};
use crate::support::{MINUTE, SECOND};

const MAX_SIZE: usize = 50;
const FLEETS: u64 = 70;

/// A fleet must have caught up this long after its disturbance has ended. At two thirds of the
/// sink's capacity, a backlog takes twice as long to drain as it took to build.
const HORIZON: Duration = Duration::from_mins(20);

/// A fleet has caught up once it holds only as many items as arrive in this time.
const LAG: Duration = Duration::from_secs(30);

const DISTURBANCES: [Disturbance; 7] = [
    Disturbance::Outage,
    Disturbance::Hang { keeps_calls: true },
    Disturbance::Hang { keeps_calls: false },
    Disturbance::Slowdown { factor: 10 },
    Disturbance::Spike { load: 150 },
    Disturbance::Throttling { retry_after: SECOND.saturating_mul(20) },
    Disturbance::Stall,
];

#[derive(Clone, Copy, Debug)]
struct Fleet {
    seed: u64,
    writers: u32,
    workers: u32,
    /// The time of a call with one item. Each further item adds half of that.
    latency: Duration,
    /// The percentage of the items that the sink could take in full batches.
    load: u32,
    disturbance: Disturbance,
    duration: Duration,
    /// `None` for the default, which grows.
    timeout: Option<Duration>,
}

#[derive(Debug)]
struct Outcome {
    /// The time from the end of the disturbance until the fleet had caught up for good.
    recovery: Option<Duration>,
    /// The items that were discarded or rejected.
    lost: u64,
}

impl Fleet {
    /// A round of full batches takes the sink 16 to 64 s.
    fn generate(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let workers = rng.pick(&[2, 4]);
        Self {
            seed,
            writers: 50,
            workers,
            latency: workers * ms(rng.pick(&[13, 35, 50])),
            load: rng.pick(&[30, 50, 67]),
            disturbance: DISTURBANCES[seed as usize % DISTURBANCES.len()],
            duration: SECOND * rng.pick(&[30, 120, 300]),
            timeout: None,
        }
    }

    /// The items per second of the whole fleet at a `load` in percent.
    fn rate(&self, load: u32) -> f64 {
        let full_batch = self.latency.as_secs_f64() * (1 + MAX_SIZE) as f64 / 2.0;
        f64::from(self.workers) * MAX_SIZE as f64 / full_batch * f64::from(load) / 100.0
    }

    fn run(self) -> Outcome {
        let run = Explore::new().run_seed(self.seed, |sim| self.scenario(sim));
        let result = run.unwrap_or_else(|failure| panic!("{self:?}: {failure}"));
        result.unwrap_or_else(|error| panic!("{self:?}: {error:#}"))
    }

    async fn scenario(self, sim: Sim) -> Result<Outcome> {
        let start = sim.now() + 30 * SECOND;
        let period = start..start + self.duration;
        let mut seeds = Rng::new(!self.seed);
        let mut rng = || Rng::new(seeds.next_u64());

        // A server takes only these three fields from its plan.
        let Self { workers, latency, .. } = self;
        let plan = Plan { workers, latency, client: Client::Policy, ..Plan::generate(0) };
        let sink = Server::new(&plan, rng(), Some(self.disturbance), period.clone());

        let net = Net::new(&sim);
        let hosts =
            Vec::from_iter((0..self.writers).map(|index| net.host(&format!("host-{index}"))));
        let mut writers = Vec::new();
        for host in &hosts {
            let writer = self.writer(host, &sink)?;
            host.spawn(self.produce(host.clone(), writer.clone(), period.clone(), rng())).detach();
            writers.push(writer);
        }

        sim.sleep_until(period.start).await;
        for host in hosts.iter().filter(|_| self.disturbance == Disturbance::Stall) {
            host.stall(self.duration);
        }
        sim.sleep_until(period.end).await;

        let recovery = self.await_recovery(&sim, &writers).await;
        let stats = writers.iter().map(BatchWriter::stats);
        Ok(Outcome { recovery, lost: stats.map(|stats| stats.discarded + stats.rejected).sum() })
    }

    fn writer(&self, host: &Host, sink: &Server) -> Result<BatchWriter<()>> {
        let mut builder = BatchWriter::builder(host, MAX_SIZE);
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }

        let host = host.clone();
        let sink = sink.clone();
        let write = async move |items: Vec<()>| match sink.call(&host, items.len()).await {
            Reply::Ok => Ok(()),
            Reply::Unavailable => Err(anyhow!("503 Service Unavailable")),
            Reply::RetryAfter(delay) => Err(RetryAfter::new(delay, "429 Too Many Requests").into()),
        };
        Ok(builder.build(write, |_| false)?)
    }

    /// Puts items at random times. After a stall, it puts all that are overdue.
    async fn produce(
        self,
        host: Host,
        writer: BatchWriter<()>,
        period: Range<Instant>,
        mut rng: Rng,
    ) {
        let mut arrival = host.now();
        loop {
            let load = match self.disturbance {
                Disturbance::Spike { load } if period.contains(&arrival) => load,
                _ => self.load,
            };
            let rate = self.rate(load) / f64::from(self.writers);
            arrival += Duration::from_secs_f64(exponential(&mut rng) / rate);
            host.sleep_until(arrival).await;
            // The stats count rejections.
            let _ = writer.try_put(());
        }
    }

    /// Returns when the fleet caught up, once it has kept up for a minute.
    async fn await_recovery(&self, sim: &Sim, writers: &[BatchWriter<()>]) -> Option<Duration> {
        let allowed = self.rate(self.load) * LAG.as_secs_f64();
        let start = sim.now();
        let mut caught_up = start;
        while sim.now() - caught_up < MINUTE {
            if caught_up - start > HORIZON {
                return None;
            }
            let pending: usize = writers.iter().map(|writer| writer.stats().pending).sum();
            sim.sleep(5 * SECOND).await;
            if pending as f64 > allowed {
                caught_up = sim.now();
            }
        }
        Some(caught_up - start)
    }
}

#[test]
fn the_growing_timeout_lets_50_writers_recover_where_a_fixed_one_does_not() {
    let fleet = Fleet {
        workers: 2,
        latency: ms(100),
        load: 50,
        duration: 5 * MINUTE,
        ..Fleet::generate(0)
    };
    let growing = fleet.run();
    assert!(growing.recovery.is_some() && growing.lost == 0, "{growing:?}");

    let fixed = Fleet { timeout: Some(30 * SECOND), ..fleet }.run();
    assert!(fixed.recovery.is_none(), "{fixed:?}");
}

#[test]
fn a_fleet_of_200_writers_recovers_from_an_outage_of_nine_minutes_and_loses_nothing() {
    let fleet = Fleet {
        writers: 200,
        workers: 2,
        latency: ms(100),
        load: 50,
        duration: 9 * MINUTE,
        ..Fleet::generate(0)
    };
    let outcome = fleet.run();
    assert!(outcome.recovery.is_some() && outcome.lost == 0, "{outcome:?}");
}

#[test]
#[ignore = "slow: `.ci/run recovery` runs it"]
fn fleets_of_50_writers_recover_and_lose_nothing() {
    let mut times = Vec::new();
    let mut problems = Vec::new();
    for fleet in (0..FLEETS).map(Fleet::generate) {
        match fleet.run() {
            Outcome { recovery: Some(time), lost: 0 } => times.push(time),
            outcome => problems.push(format!("{outcome:?}: {fleet:?}")),
        }
    }
    assert!(problems.is_empty(), "fleets should recover:\n{}", problems.join("\n"));

    times.sort();
    let [median, slowest] = [times[times.len() / 2], times[times.len() - 1]];
    println!(
        "{FLEETS} fleets of writers caught up: half within {median:?}, all within {slowest:?}"
    );
}
