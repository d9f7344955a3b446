//! Simulates a graph.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request};
use mtaio::time::timeout;
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_sim::{Explore, Sim};
use mtaio_test::Rng;

use super::backend::{Database, exponential};
use super::graph::{Fault, Graph};
use super::network::Network;
use super::services::{Config, World};
use crate::support::SECOND;

const WARM_UP: Duration = Duration::from_secs(3);
const AFTERWARDS: Duration = Duration::from_secs(3);

const BURST_PERIOD: f64 = 2.0;
const BURST_LENGTH: f64 = 0.1;
const RESTART_PERIOD: Duration = Duration::from_secs(3);

/// A request counts in the phase of its arrival.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcome {
    /// During the fault, the requests that don't depend on the faulty part.
    pub(super) unrelated: Tally,
    /// During the fault, the other requests.
    pub(super) dependent: Tally,
    /// All requests, once the graph has had time to recover.
    pub(super) afterwards: Tally,
    /// How many requests a frozen instance got in the second half of its freeze.
    pub(super) sent_to_frozen: u32,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) sent: u32,
    pub(super) succeeded: u32,
}

impl Tally {
    /// It is NaN if there were no requests, so that any comparison fails.
    pub(super) fn percent(self) -> f64 {
        100.0 * f64::from(self.succeeded) / f64::from(self.sent)
    }

    pub(super) fn is_poor(self) -> bool {
        self.sent > 0 && self.percent() < 90.0
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.succeeded, self.sent)
    }
}

/// Every configuration gets the same requests at the same times.
pub(super) fn simulate(graph: &Graph, config: Config) -> Outcome {
    let explore = Explore::new().max_polls(10_000_000);
    let run = explore.run_seed(graph.seed, |sim| scenario(sim, graph, config));
    let result = run.unwrap_or_else(|failure| panic!("{graph:?}: {failure}"));
    result.unwrap_or_else(|error| panic!("{graph:?}: {error:#}"))
}

async fn scenario(sim: Sim, graph: &Graph, config: Config) -> Result<Outcome> {
    let period = sim.now() + WARM_UP..sim.now() + WARM_UP + graph.duration;
    let database = |route| Database::new(graph, route, period.clone());
    let world = Arc::new(World {
        graph: graph.clone(),
        config,
        network: Network::new(&sim, graph.round_trip),
        databases: Vec::from_iter((0..graph.routes.len()).map(database)),
        posts: Mutex::default(),
        period: period.clone(),
    });

    let net = Net::new(&sim);
    for (hop, shape) in graph.hops.iter().enumerate() {
        for route in 0..if shape.is_split { graph.routes.len() } else { 1 } {
            for instance in 0..shape.instances {
                world.start(&net.host(&graph.host_name(hop, route, instance)), hop, route)?;
            }
        }
    }

    let outcome = Arc::new(Mutex::new(Outcome::default()));
    let end = period.end
        + if graph.fault.is_healthy() { AFTERWARDS } else { graph.recovery + AFTERWARDS };
    let callers = |is_flood: bool| Callers {
        sim: sim.clone(),
        world: Arc::clone(&world),
        outcome: Arc::clone(&outcome),
        rng: Rng::new((graph.seed << 32) | (1 << 31) | u64::from(is_flood)),
        sent: vec![0; graph.tenants as usize],
        is_flood,
    };
    sim.spawn(callers(false).arrive(sim.now()..end)).detach();
    if matches!(graph.fault, Fault::Flood | Fault::Impatient { .. }) {
        sim.spawn(callers(true).arrive(period.clone())).detach();
    }

    sim.sleep_until(period.start).await;
    let sent_to_frozen = disturb_instance(&sim, &net, &world).await?;
    sim.sleep_until(end + world.time_limit(0) + 2 * SECOND).await;

    let duplicates = world.posts.lock().unwrap().duplicates;
    anyhow::ensure!(duplicates == 0, "{duplicates} plain POSTs were executed twice");
    Ok(Outcome { sent_to_frozen, ..*outcome.lock().unwrap() })
}

/// Carries out an instance's fault, if the graph has one. Returns [`Outcome::sent_to_frozen`].
async fn disturb_instance(sim: &Sim, net: &Net, world: &Arc<World>) -> Result<u32> {
    let host = |hop| net.host(&world.graph.host_name(hop, 0, 0));
    let duration = world.graph.duration;
    match world.graph.fault {
        Fault::Frozen { hop } => {
            host(hop).stall(duration);
            sim.sleep(duration / 2).await;
            let before = world.network.requests(host(hop).name());
            sim.sleep(duration / 2).await;
            return Ok(world.network.requests(host(hop).name()) - before);
        }
        Fault::Crashed { hop } => {
            host(hop).crash();
            sim.sleep(duration).await;
            world.start(&host(hop).restart(), hop, 0)?;
        }
        Fault::Restarting { hop, downtime } => {
            while sim.now() < world.period.end {
                world.network.close(host(hop).name());
                sim.sleep(downtime).await;
                world.start(&host(hop), hop, 0)?;
                sim.sleep(RESTART_PERIOD - downtime).await;
            }
        }
        _ => {}
    }
    Ok(0)
}

/// Clients that arrive at random, don't wait for each other, and never retry.
struct Callers {
    sim: Sim,
    world: Arc<World>,
    outcome: Arc<Mutex<Outcome>>,
    rng: Rng,
    /// For each tenant. A load balancer sends a tenant's requests to each gateway in turn.
    sent: Vec<u32>,
    /// Whether these are the requests that tenant 0 adds during the fault.
    is_flood: bool,
}

impl Callers {
    async fn arrive(mut self, period: Range<Instant>) {
        let per_second = self.world.graph.per_second * if self.is_flood { 3 } else { 1 };
        let mut seconds = 0.0;
        loop {
            seconds += exponential(&mut self.rng) / f64::from(per_second);
            let mut offset = seconds;
            if self.world.graph.fault == Fault::Bursts {
                offset -= seconds % BURST_PERIOD * (1.0 - BURST_LENGTH / BURST_PERIOD);
            }

            let arrival = period.start + Duration::from_secs_f64(offset);
            if arrival >= period.end {
                return;
            }
            self.sim.sleep_until(arrival).await;
            self.send();
        }
    }

    fn send(&mut self) {
        let graph = &self.world.graph;
        let mut percentile = self.rng.below(100) as u32;
        let is_drawn = |share: &u32| {
            let is_drawn = percentile < *share;
            percentile = percentile.saturating_sub(*share);
            is_drawn
        };
        let route = graph.routes.iter().position(is_drawn).unwrap();
        let tenant = if self.is_flood { 0 } else { self.rng.below(graph.tenants.into()) as u32 };
        let is_post = self.rng.below(100) < graph.posts.into();

        self.sent[tenant as usize] += 1;
        let gateway = (tenant + self.sent[tenant as usize]) % graph.hops[0].instances;
        let mut request = Request::builder()
            .method(if is_post { Method::POST } else { Method::GET })
            .uri(format!("http://{}/{route}", graph.host_name(0, route, gateway)))
            .header("x-tenant", tenant);
        let mut patience = self.world.time_limit(0) + SECOND;
        if let (true, Fault::Impatient { disconnects }) = (self.is_flood, graph.fault) {
            let deadline = graph.query_time / 2;
            request = request.header("x-request-timeout-ms", deadline.as_millis() as u64);
            patience = if disconnects { deadline } else { patience };
        }
        let id = Bytes::copy_from_slice(&self.rng.next_u64().to_le_bytes());
        let response = self.world.network.clone().send(request.body(id).unwrap());

        let tally = self.tally(graph.depends_on_fault(route, tenant, is_post));
        let sim = self.sim.clone();
        let outcome = Arc::clone(&self.outcome);
        let visit = async move {
            let response = timeout(&sim, patience, response).await;
            let is_ok = matches!(response, Ok(Ok(response)) if response.status().is_success());
            if let Some(tally) = tally {
                let mut outcome = outcome.lock().unwrap();
                let tally = tally(&mut outcome);
                tally.sent += 1;
                tally.succeeded += u32::from(is_ok);
            }
        };
        self.sim.spawn(visit).detach();
    }

    /// Selects the tally for a request that arrives now. In a healthy graph, every request counts.
    fn tally(&self, is_dependent: bool) -> Option<fn(&mut Outcome) -> &mut Tally> {
        let now = self.sim.now();
        let period = &self.world.period;
        let graph = &self.world.graph;
        if graph.fault.is_healthy() {
            Some(|outcome| &mut outcome.unrelated)
        } else if now >= period.end + graph.recovery {
            Some(|outcome| &mut outcome.afterwards)
        } else if !period.contains(&now) {
            None
        } else if is_dependent {
            Some(|outcome| &mut outcome.dependent)
        } else {
            Some(|outcome| &mut outcome.unrelated)
        }
    }
}
