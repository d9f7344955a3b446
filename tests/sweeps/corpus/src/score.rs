//! The figures by which a run is judged.

use std::fmt;

use crate::service::{Call, Service, latencies, ticks};

/// Goodput and latency are scored from this fraction of the run.
const SCORED_FROM: f64 = 0.25;

/// Fairness is scored from this fraction of the run, when all clients have joined.
const FAIR_FROM: f64 = 0.5;

/// A client with a smaller fair share than this many calls is too noisy to judge.
const MIN_SHARE: f64 = 30.0;

/// A service has recovered in the first period in which this fraction of the calls succeed.
const RECOVERED: f64 = 0.9;
const PERIOD: u32 = ticks(10.0);

/// A latency's bucket is its `f32` without these low bits, which gives 32 buckets per doubling.
const DROPPED_BITS: u32 = 18;

/// A figure that a run doesn't have is NaN.
pub(crate) struct Score {
    /// The percentage of calls that succeed.
    goodput: f64,
    /// Of successful calls, including their wait for the limiter, in latencies.
    p99: f64,
    /// The successes of the worst-served client, as a fraction of its fair share.
    least_share: f64,
    /// The seconds from the end of a slowdown to the recovery, or infinity.
    recovery: f64,
    /// A hash of the limit after every call, which shows whether two runs were identical.
    digest: u64,
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { goodput, p99, least_share, recovery, digest } = self;
        write!(f, "{goodput:.3} {p99:.2} {least_share:.3} {recovery:.1} {digest}")
    }
}

pub(crate) struct Tally {
    scored_from: u32,
    fair_from: u32,
    total: Counts,
    by_client: Vec<Counts>,
    /// By the period in which the calls arrived.
    by_period: Vec<Counts>,
    histogram: Vec<u32>,
    digest: u64,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    offered: f64,
    served: f64,
}

impl Tally {
    pub(crate) fn new(service: &Service) -> Self {
        Self {
            scored_from: ticks(SCORED_FROM * service.end),
            fair_from: ticks(FAIR_FROM * service.end),
            total: Counts::default(),
            by_client: vec![Counts::default(); service.clients],
            by_period: vec![Counts::default(); (ticks(service.end) / PERIOD) as usize + 1],
            histogram: vec![0; 1 << (31 - DROPPED_BITS)],
            digest: 0,
        }
    }

    pub(crate) fn arrive(&mut self, call: Call) {
        self.count(call, |counts| counts.offered += 1.0);
    }

    pub(crate) fn succeed(&mut self, call: Call, now: u32) {
        self.count(call, |counts| counts.served += 1.0);
        if call.arrival >= self.scored_from {
            let latency = (now - call.arrival) as f32;
            self.histogram[(latency.to_bits() >> DROPPED_BITS) as usize] += 1;
        }
    }

    /// Adds the limit to the digest, with a step of FNV-1a.
    pub(crate) fn observe_limit(&mut self, limit: u32) {
        self.digest = (self.digest ^ u64::from(limit)).wrapping_mul(0x100_0000_01b3);
    }

    pub(crate) fn score(&self, service: &Service) -> Score {
        Score {
            goodput: 100.0 * self.total.served / self.total.offered,
            p99: self.p99().unwrap_or(f64::NAN),
            least_share: self.least_share(),
            recovery: self.recovery(service).unwrap_or(f64::NAN),
            digest: self.digest,
        }
    }

    fn count(&mut self, call: Call, add: impl Fn(&mut Counts)) {
        add(&mut self.by_period[(call.arrival / PERIOD) as usize]);
        if call.arrival >= self.scored_from {
            add(&mut self.total);
        }
        if call.arrival >= self.fair_from {
            add(&mut self.by_client[usize::from(call.client)]);
        }
    }

    fn p99(&self) -> Option<f64> {
        let mut slower = 0;
        let bucket = self.histogram.iter().rposition(|count| {
            slower += count;
            slower > self.total.served as u32 / 100
        })?;
        Some(latencies(f32::from_bits((bucket as u32) << DROPPED_BITS) as u32))
    }

    fn recovery(&self, service: &Service) -> Option<f64> {
        let first = ticks(service.end_of_slowdown()?).div_ceil(PERIOD) as usize;
        let is_good = |period: &Counts| period.served > RECOVERED * period.offered;
        let bad_periods = self.by_period[first..].iter().position(is_good);

        let seconds = latencies(PERIOD) * service.millis as f64 / 1_000.0;
        Some(bad_periods.map_or(f64::INFINITY, |count| count as f64 * seconds))
    }

    /// There are two ways to divide the successes fairly: in proportion to the traffic, and max-min.
    /// A client's fair share is the lesser, so a client below its share is short by both.
    fn least_share(&self) -> f64 {
        let offered: f64 = self.by_client.iter().map(|client| client.offered).sum();
        let served: f64 = self.by_client.iter().map(|client| client.served).sum();
        let max_share = self.max_min_share(served);

        let fraction = |client: &Counts| {
            let share = (client.offered * served / offered).min(max_share);
            (share >= MIN_SHARE).then_some(client.served / share)
        };
        self.by_client.iter().filter_map(fraction).fold(f64::NAN, f64::min)
    }

    /// The largest share, if `served` is divided equally but nobody gets more than it asked for.
    fn max_min_share(&self, served: f64) -> f64 {
        let mut demands = Vec::from_iter(self.by_client.iter().map(|client| client.offered));
        demands.sort_by(f64::total_cmp);

        let mut left = served;
        let mut share = 0.0;
        for (done, demand) in demands.iter().enumerate() {
            share = demand.min(left / (demands.len() - done) as f64);
            left -= share;
        }
        share
    }
}
