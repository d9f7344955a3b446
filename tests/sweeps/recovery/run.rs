//! Simulates a plan.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::{Either, select};
use mtaio::time::Deadline;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_jobs::MemoryStore;
use mtaio_sim::net::{Host, Link, Net};
use mtaio_sim::redis::Redis;
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Rng, ms};

use super::backend::{Server, exponential};
use super::clients;
use super::fronts::{Handler, Instance, REQUESTS_PER_LOAD};
use super::goodput::Counts;
use super::plan::{Disturbance, Front, Limit, Plan};

const WARM_UP: Duration = Duration::from_mins(1);

/// What happened in each second after the end of the disturbance.
pub(super) struct Record {
    pub(super) arrived: Vec<u32>,
    /// A request counts in the second of its arrival, and a job in the second of its success.
    pub(super) served: Vec<u32>,
}

/// Runs the service until `horizon` after its disturbance.
pub(super) fn disturbed(plan: &Plan, horizon: Duration) -> Record {
    simulate(plan, Some(plan.disturbance), horizon)
}

/// Runs the service without its disturbance. From the time at which that would end, it gets the
/// same requests at the same times.
pub(super) fn twin(plan: &Plan, horizon: Duration) -> Record {
    simulate(plan, None, horizon)
}

fn simulate(plan: &Plan, disturbance: Option<Disturbance>, horizon: Duration) -> Record {
    let run = Explore::new().run_seed(plan.seed, |sim| scenario(sim, plan, disturbance, horizon));
    let result = run.unwrap_or_else(|failure| panic!("{plan:?}: {failure}"));
    result.unwrap_or_else(|error| panic!("{plan:?}: {error:#}"))
}

async fn scenario(
    sim: Sim,
    plan: &Plan,
    disturbance: Option<Disturbance>,
    horizon: Duration,
) -> Result<Record> {
    let start = sim.now() + WARM_UP;
    let period = start..start + plan.duration;
    let arrived = Counts::new(period.end, horizon);
    let served = Counts::new(period.end, horizon);
    let disturbance_of = |index: u32| disturbance.filter(|_| plan.hits_all || index == 0);

    let net = Net::new(&sim);
    if matches!(plan.limit, Limit::SharedConcurrency | Limit::SharedRate) {
        net.set_all_links(Link::new().latency(ms(1)));
        Redis::new(&sim).listen(&net.host("redis"), 6379)?;
    }
    let mut seeds = Rng::new(!plan.seed);
    let mut rng = || Rng::new(seeds.next_u64());
    let server = |index| Server::new(plan, rng(), disturbance_of(index), period.clone());
    let servers = Vec::from_iter((0..plan.client.servers()).map(server));
    let store = MemoryStore::new();

    let mut stalled = Vec::new();
    for index in 0..plan.instances {
        let host = net.host(&format!("instance-{index}"));
        let disturbance = disturbance_of(index);
        let instance = Instance {
            plan,
            host: &host,
            call: clients::build(plan, &host, &servers)?,
            store: &store,
            served: &served,
            empty_cache_at: (disturbance == Some(Disturbance::EmptiedCache)).then_some(start),
        };
        let handler = instance.start()?;

        let load_during = match disturbance {
            Some(Disturbance::Spike { load }) => load,
            _ => plan.load_before,
        };
        let phases = [
            (sim.now()..period.start, plan.load_before, rng()),
            (period.clone(), load_during, rng()),
            (period.end..period.end + horizon, plan.load_after, rng()),
        ];
        let callers = Callers {
            plan: *plan,
            host: host.clone(),
            handler,
            arrived: arrived.clone(),
            served: served.clone(),
        };
        host.spawn(callers.arrive(phases)).detach();
        stalled.extend((disturbance == Some(Disturbance::Stall)).then_some(host));
    }

    sim.sleep_until(start).await;
    for host in stalled {
        host.stall(plan.duration);
    }
    sim.sleep_until(period.end + horizon + plan.patience).await;
    Ok(Record { arrived: arrived.per_second(), served: served.per_second() })
}

/// The callers of one instance. They arrive at random, and don't wait for each other.
struct Callers {
    plan: Plan,
    host: Host,
    handler: Handler,
    arrived: Counts,
    served: Counts,
}

impl Callers {
    /// Each phase has a period, a load, and its own random numbers.
    async fn arrive(self, phases: [(Range<Instant>, u32, Rng); 3]) {
        let is_cached = matches!(self.plan.front, Front::Cache(_));
        let requests_per_call = if is_cached { REQUESTS_PER_LOAD } else { 1.0 };

        for (period, load, mut rng) in phases {
            let rate = requests_per_call * self.plan.calls_per_second(load);
            let mut arrival = period.start;
            loop {
                arrival += Duration::from_secs_f64(exponential(&mut rng) / rate);
                if arrival >= period.end {
                    break;
                }
                self.host.sleep_until(arrival).await;
                self.request(arrival, rng.next_u64());
            }
        }
    }

    fn request(&self, arrival: Instant, random: u64) {
        self.arrived.add(arrival);

        // After a stall, the instance finds all callers that haven't left yet.
        let leaves_at = arrival + self.plan.patience;
        let now = self.host.now();
        if now >= leaves_at {
            return;
        }

        let mut response = (self.handler)(random);
        if self.plan.has_deadline {
            response = Deadline::after(&self.host, leaves_at - now).attach(response).boxed();
        }
        let leave = self.host.sleep_until(leaves_at);
        let served = (self.plan.front != Front::Jobs).then(|| self.served.clone());
        let host = self.host.clone();
        let visit = async move {
            let is_ok = matches!(select(response, pin!(leave)).await, Either::Left((Ok(()), _)));
            if let Some(served) = served.filter(|_| is_ok && host.now() <= leaves_at) {
                served.add(arrival);
            }
        };
        self.host.spawn(visit).detach();
    }
}
