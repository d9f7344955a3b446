//! A call graph, its traffic and its fault.

use std::time::Duration;

use mtaio_test::{Rng, ms};

use crate::support::SECOND;

/// Requests enter at hop 0, the gateway. The last hop calls a database for each route.
#[derive(Clone, Debug)]
pub(super) struct Graph {
    pub(super) seed: u64,
    pub(super) hops: Vec<Hop>,
    /// Each route's percentage of the requests.
    pub(super) routes: Vec<u32>,
    /// How many concurrent calls to the last hop each request causes.
    pub(super) fan_out: u32,
    /// Whether the first failure of a fan-out cancels its other calls.
    pub(super) fails_fast: bool,
    pub(super) tenants: u32,
    /// The mean rate of requests at the gateway, without those that a fault adds.
    pub(super) per_second: u32,
    /// The percentage of the requests that are plain `POST`s.
    pub(super) posts: u32,
    /// The mean time of a query, without its wait for a worker.
    pub(super) query_time: Duration,
    /// The CPU time of a request at each hop.
    pub(super) work: Duration,
    pub(super) round_trip: Duration,
    /// The fraction of each database's capacity that the requests use.
    pub(super) load: f64,
    /// Whether the gateway limits each tenant, to twice its usual rate.
    pub(super) limits_tenants: bool,
    pub(super) fault: Fault,
    /// How long the fault lasts.
    pub(super) duration: Duration,
    /// The time between the end of the fault and the check that the graph has recovered.
    pub(super) recovery: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Hop {
    /// For each service.
    pub(super) instances: u32,
    /// Whether each route has its own service here. Otherwise, they share one.
    pub(super) is_split: bool,
}

/// A fault hits route 0's database, instance 0 of route 0's service at some hop, or tenant 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    None,
    /// No fault, but the requests of each two seconds arrive within a tenth of a second.
    Bursts,
    DeadDatabase,
    /// It accepts queries, and runs them all after the fault.
    HungDatabase,
    /// Each reply takes this much longer, but the capacity stays the same.
    DelayedDatabase(Duration),
    /// Each query takes this many times as long.
    OverloadedDatabase(u32),
    Frozen {
        hop: usize,
    },
    Crashed {
        hop: usize,
    },
    /// Every three seconds, it drains its requests and refuses connections for `downtime`.
    Restarting {
        hop: usize,
        downtime: Duration,
    },
    /// The last hop responds to the tenant with 429 and a long `Retry-After`.
    ExceededQuota,
    /// The tenant adds three times the traffic of all tenants.
    Flood,
    /// The same flood, with deadlines of half a query's time.
    Impatient {
        disconnects: bool,
    },
}

const KINDS: u64 = 12;

impl Graph {
    /// Consecutive seeds get each kind of fault in turn.
    pub(super) fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let hop = |index| Hop {
            instances: rng.pick(&[1, 2, 2, 3, 4, 6, 10]),
            is_split: index > 0 && rng.below(3) == 0,
        };
        let hops = Vec::from_iter((0..Rng::new(!seed).pick(&[2, 3, 3, 4])).map(hop));
        let routes = rng.pick(&[&[30, 70][..], &[50, 50], &[70, 30], &[30, 30, 40]]).to_vec();
        let fan_out = if seed / KINDS % 5 == 4 { 10 } else { 1 };

        let hop = 1 + rng.index(hops.len() - 1);
        let fault = match seed % KINDS {
            0 => Fault::None,
            1 => Fault::Bursts,
            2 => Fault::DeadDatabase,
            3 => Fault::HungDatabase,
            4 => Fault::DelayedDatabase(rng.pick(&[ms(300), SECOND])),
            5 => Fault::OverloadedDatabase(rng.pick(&[2, 3, 10])),
            6 => Fault::Frozen { hop },
            7 => Fault::Crashed { hop },
            8 => Fault::Restarting { hop, downtime: rng.pick(&[ms(200), SECOND]) },
            9 => Fault::ExceededQuota,
            10 => Fault::Flood,
            _ => Fault::Impatient { disconnects: rng.below(2) == 0 },
        };
        Self {
            seed,
            hops,
            routes,
            fan_out,
            fails_fast: true,
            tenants: rng.pick(&[4, 6, 10]),
            per_second: if fan_out > 1 { 15 } else { rng.pick(&[20, 20, 20, 30, 30, 80]) },
            posts: rng.pick(&[0, 20]),
            query_time: rng.pick(&[20, 50, 100, 100, 200, 1_000].map(ms)),
            work: Duration::from_micros(rng.pick(&[100, 20_000])),
            round_trip: Duration::from_micros(rng.pick(&[200, 500, 2_000])),
            load: 2.0 / 3.0,
            limits_tenants: true,
            fault,
            // An overload needs time to build a queue that is longer than the time limits.
            duration: SECOND * if matches!(fault, Fault::OverloadedDatabase(_)) { 45 } else { 15 },
            recovery: 10 * SECOND,
        }
    }

    pub(super) fn last_hop(&self) -> usize {
        self.hops.len() - 1
    }

    /// The number of the service that handles `route` at `hop`.
    pub(super) fn service(&self, hop: usize, route: usize) -> usize {
        if self.hops[hop].is_split { route } else { 0 }
    }

    pub(super) fn host_name(&self, hop: usize, route: usize, instance: u32) -> String {
        format!("hop{hop}-service{}-{instance}", self.service(hop, route))
    }

    /// The mean rate of one route's calls at `hop`, over all instances.
    pub(super) fn route_rate(&self, hop: usize, route: usize) -> f64 {
        let calls = if hop == self.last_hop() { self.fan_out } else { 1 };
        f64::from(self.per_second * calls * self.routes[route]) / 100.0
    }

    /// The page's table of time limits, which is scaled up for slow queries as the page says.
    pub(super) fn time_limit(&self, hop: usize) -> Duration {
        let scale = if self.query_time > ms(500) { 3 } else { 1 };
        SECOND * (3 + self.last_hop() - hop) as u32 * scale
    }

    /// Whether a request needs the faulty part. It needs an instance only if its service has no
    /// other, or if it is a plain `POST`, which is never sent twice.
    pub(super) fn depends_on_fault(&self, route: usize, tenant: u32, is_post: bool) -> bool {
        match self.fault {
            Fault::None | Fault::Bursts => false,
            Fault::DeadDatabase
            | Fault::HungDatabase
            | Fault::DelayedDatabase(_)
            | Fault::OverloadedDatabase(_) => route == 0,
            Fault::Frozen { hop } | Fault::Crashed { hop } | Fault::Restarting { hop, .. } => {
                self.service(hop, route) == 0 && (is_post || self.hops[hop].instances == 1)
            }
            Fault::ExceededQuota | Fault::Flood | Fault::Impatient { .. } => tenant == 0,
        }
    }
}

impl Fault {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Bursts => "bursts",
            Self::DeadDatabase => "dead database",
            Self::HungDatabase => "hung database",
            Self::DelayedDatabase(_) => "delayed database",
            Self::OverloadedDatabase(_) => "overloaded database",
            Self::Frozen { .. } => "frozen instance",
            Self::Crashed { .. } => "crashed instance",
            Self::Restarting { .. } => "restarting instance",
            Self::ExceededQuota => "exceeded quota",
            Self::Flood => "flood",
            Self::Impatient { .. } => "impatient client",
        }
    }

    pub(super) const fn is_healthy(self) -> bool {
        matches!(self, Self::None | Self::Bursts)
    }
}
