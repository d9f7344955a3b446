//! A generated service and its disturbance, as plain data.

use std::time::Duration;

use mtaio_test::{Rng, ms};

use crate::support::SECOND;

/// The backend's workers, and the mean duration of a call in milliseconds. Long calls keep the
/// number of requests low, and with it the cost of the sweep.
const BACKENDS: [(u32, u64); 6] =
    [(4, 300), (4, 500), (8, 750), (8, 1_000), (16, 1_500), (24, 1_500)];

/// A job costs several times as much to simulate as a request.
const JOB_BACKENDS: [(u32, u64); 2] = [(4, 1_000), (4, 1_500)];

/// A request passes through the `front`, and then through the `client` with its `limit`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    /// The number of calls that the backend's servers can work on concurrently, in total.
    pub(super) workers: u32,
    pub(super) latency: Duration,
    /// The percentage of the backend's capacity that requests need until the disturbance ends.
    pub(super) load_before: u32,
    pub(super) load_after: u32,
    /// The number of processes that call the backend. Each gets an equal share of the requests.
    pub(super) instances: u32,
    /// How long callers wait.
    pub(super) patience: Duration,
    /// Whether callers pass on a deadline. Otherwise, they just disconnect.
    pub(super) has_deadline: bool,
    pub(super) front: Front,
    pub(super) client: Client,
    pub(super) timeouts: Timeouts,
    pub(super) limit: Limit,
    /// The `start` of an adaptive concurrency limit.
    pub(super) first_limit: u32,
    pub(super) has_hedge: bool,
    pub(super) has_breaker: bool,
    pub(super) disturbance: Disturbance,
    /// Whether the disturbance hits every server or instance, or only the first.
    pub(super) hits_all: bool,
    pub(super) duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Front {
    Direct,
    /// A server's concurrency limit, with `max_waiting`.
    Shedding,
    Cache(Loading),
    Batcher,
    Executor,
    Pipeline,
    Jobs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loading {
    OnMiss,
    Ahead,
    StaleOnError,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Policy,
    Layer,
    Endpoints(Order),
    /// A `ClientLayer` with `upstream_endpoints`.
    Upstreams(Order),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    InOrder,
    LeastBusy,
}

/// How a hang is noticed. The sweep uses the guide's two ways to do so before the callers leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeouts {
    /// An attempt gets half of the time that callers wait.
    Short,
    /// The standard policy's times, with `max_silence`.
    Standard,
    /// The standard policy as it is.
    Unchanged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    None,
    Concurrency,
    AdaptiveConcurrency,
    SharedConcurrency,
    Rate,
    AdaptiveRate(Rule),
    SharedRate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Recovering,
    Steps,
    Aimd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disturbance {
    /// Calls fail immediately.
    Outage,
    /// Calls never return, or the backend stops and later works through all of them.
    Hang {
        keeps_calls: bool,
    },
    Slowdown {
        factor: u32,
    },
    /// Requests need this percentage of the capacity.
    Spike {
        load: u32,
    },
    /// Calls get a 429.
    Throttling {
        retry_after: Duration,
    },
    EmptiedCache,
    /// The calling process loses the CPU.
    Stall,
}

impl Plan {
    pub(super) fn generate(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let front = Front::generate(rng);
        let (workers, latency) =
            rng.pick(if front == Front::Jobs { &JOB_BACKENDS } else { &BACKENDS });
        let latency = ms(latency);
        let load_after = 30 + rng.below(51) as u32;
        let load_before = rng.pick(&[load_after, load_after, 30]);

        let client = Client::generate(rng);
        let limit = Limit::generate(rng, front, client);
        let timeouts = match client.servers() {
            1 => rng.pick(&[Timeouts::Short, Timeouts::Standard]),
            _ => Timeouts::Short,
        };
        let (disturbance, duration) = Disturbance::generate(rng, front);
        let instances = rng.pick(&[1, 1, 2, 4]).min(workers / 2);

        Self {
            seed,
            workers,
            latency,
            load_before,
            load_after,
            instances,
            patience: latency * rng.pick(&[10, 20]),
            has_deadline: rng.pick(&[true, false]),
            front,
            client,
            timeouts,
            limit,
            // The guide starts below the capacity of a small service, and limits hedges.
            first_limit: (workers / client.servers() / instances).clamp(1, 20),
            has_hedge: rng.below(4) == 0 && limit != Limit::None,
            has_breaker: true,
            disturbance,
            hits_all: rng.below(4) != 0,
            duration,
        }
    }

    /// The calls per second that the backend can serve.
    pub(super) fn capacity(&self) -> f64 {
        f64::from(self.workers) / self.latency.as_secs_f64()
    }

    /// The calls per second that one instance needs at a `load` in percent.
    pub(super) fn calls_per_second(&self, load: u32) -> f64 {
        self.capacity() * f64::from(load) / 100.0 / f64::from(self.instances)
    }

    /// An instance's concurrency limit: Little's law, doubled for headroom.
    pub(super) fn permits(&self) -> u32 {
        (2.0 * self.calls_per_second(self.load_after) * self.latency.as_secs_f64()).ceil().max(2.0)
            as u32
    }

    /// How long a call may wait for a limiter.
    pub(super) fn max_wait(&self) -> Duration {
        self.patience / 4
    }
}

impl Front {
    fn generate(rng: &mut Rng) -> Self {
        rng.pick(&[
            Self::Direct,
            Self::Direct,
            Self::Direct,
            Self::Shedding,
            Self::Cache(Loading::OnMiss),
            Self::Cache(Loading::Ahead),
            Self::Cache(Loading::StaleOnError),
            Self::Batcher,
            Self::Executor,
            Self::Pipeline,
            Self::Jobs,
        ])
    }
}

impl Client {
    fn generate(rng: &mut Rng) -> Self {
        let order = rng.pick(&[Order::InOrder, Order::LeastBusy]);
        match rng.below(10) {
            0..5 => Self::Policy,
            5..8 => Self::Layer,
            8 => Self::Endpoints(order),
            _ => Self::Upstreams(order),
        }
    }

    pub(super) const fn servers(self) -> u32 {
        match self {
            Self::Policy | Self::Layer => 1,
            Self::Endpoints(_) | Self::Upstreams(_) => 2,
        }
    }
}

impl Limit {
    /// The guide gives each endpoint an adaptive limit, and a cache's loads a concurrency limit.
    fn generate(rng: &mut Rng, front: Front, client: Client) -> Self {
        let concurrency = [
            Self::Concurrency,
            Self::Concurrency,
            Self::AdaptiveConcurrency,
            Self::AdaptiveConcurrency,
            Self::SharedConcurrency,
        ];
        let rule = rng.pick(&[Rule::Recovering, Rule::Aimd]);
        let others =
            [Self::None, Self::None, Self::Rate, Self::AdaptiveRate(rule), Self::SharedRate];

        if client.servers() > 1 {
            Self::AdaptiveConcurrency
        } else if matches!(front, Front::Cache(_)) || rng.pick(&[true, false]) {
            rng.pick(&concurrency)
        } else {
            rng.pick(&others)
        }
    }
}

impl Disturbance {
    fn generate(rng: &mut Rng, front: Front) -> (Self, Duration) {
        let duration = SECOND * rng.pick(&[10, 30, 30, 120]);
        let kinds = if matches!(front, Front::Cache(_)) { 8 } else { 6 };
        match rng.below(kinds) {
            0 => (Self::Outage, duration),
            1 => (Self::Hang { keeps_calls: rng.pick(&[true, false]) }, duration),
            2 => (Self::Slowdown { factor: rng.pick(&[3, 10]) }, duration),
            3 => (Self::Spike { load: rng.pick(&[150, 300]) }, duration.min(60 * SECOND)),
            4 => (Self::Throttling { retry_after: SECOND * rng.pick(&[1, 5, 20]) }, duration),
            5 => (Self::Stall, SECOND * rng.pick(&[5, 30, 600])),
            _ => (Self::EmptiedCache, Duration::ZERO),
        }
    }
}
