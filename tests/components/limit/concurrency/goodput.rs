//! How much of a realistic service `AdaptiveConcurrency` uses with its defaults, in virtual time.
//!
//! `--include-ignored --nocapture` prints the scores, and `MTAIO_SOAK=1` runs more seeds.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveConcurrencySettings, Limiter, LimiterExt, Outcome,
};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt, Task};
use mtaio_sim::Sim;
use mtaio_test::overload::Shape::{Misses, Tail};
use mtaio_test::overload::{Excess, Profile, Service, Unavailable, callers, judge};
use mtaio_test::{first_seeds, is_soak, ms};

const UNLIMITED: u32 = 10_000;

#[test]
#[ignore = "slow"]
fn a_long_tail_is_not_mistaken_for_a_queue() {
    for phase in [(200, Profile::new(20, 343, Tail(3.3))), (600, Profile::new(28, 500, Tail(8.0)))]
    {
        Scenario::new(&[phase]).score().assert(0.85, 1.3);
    }
}

#[test]
#[ignore = "slow"]
fn cache_misses_are_not_mistaken_for_a_queue() {
    let profile = Profile::new(24, 200, Misses { rate: 0.25, cost: 15.0 });
    Scenario::new(&[(300, profile)]).score().assert(0.85, 1.3);
}

#[test]
fn the_limit_recovers_soon_after_an_outage() {
    let up = Profile::new(60, 700, Tail(3.5));
    let score =
        Scenario::new(&[(80, up), (3, Profile { error_rate: 1.0, ..up }), (100, up)]).score();
    score.assert(0.85, 1.3);
    assert!(score.ramp <= 30.0, "{score:?}");
}

#[test]
fn a_cold_start_with_hits_and_misses_admits_all_callers() {
    let profile = Profile::new(UNLIMITED, 150, Misses { rate: 0.15, cost: 25.0 });
    Scenario { callers: 50, ..Scenario::new(&[(60, profile)]) }.score().assert(0.95, 1.01);
}

#[test]
fn slow_calls_ramp_up_in_a_few_rounds() {
    let profile = Profile::new(UNLIMITED, 8_000, Tail(3.5));
    let score = Scenario { callers: 80, ..Scenario::new(&[(600, profile)]) }.score();
    score.assert(0.95, 1.01);
    assert!(score.ramp <= 30.0, "{score:?}");
}

#[test]
fn the_limit_follows_a_capacity_that_falls_and_returns() {
    let full = Profile::new(50, 300, Tail(3.5));
    let phases = [(60, full), (80, Profile { workers: 20, ..full }), (80, full)];
    Scenario::new(&phases).score().assert(0.8, 1.3);
}

#[test]
fn the_limit_follows_a_service_that_stays_fifty_times_slower() {
    let phases =
        [(30, Profile::new(30, 100, Tail(3.5))), (600, Profile::new(30, 5_000, Tail(3.5)))];
    Scenario::new(&phases).score().assert(0.6, 1.3);
}

#[test]
fn the_limit_follows_quick_calls_that_give_way_to_calls_of_eight_seconds() {
    let phases = [(10, Profile::new(30, 50, Tail(3.5))), (900, Profile::new(30, 8_000, Tail(3.5)))];
    Scenario::new(&phases).score().assert(0.6, 1.3);
}

#[test]
fn rejections_and_429s_stay_rare() {
    for excess in [Excess::Rejects, Excess::RateLimits] {
        let profile = Profile { excess, error_rate: 0.015, ..Profile::new(36, 400, Tail(4.5)) };
        let score = Scenario::new(&[(120, profile)]).score();
        score.assert(0.75, 1.3);
        assert!(score.overloads <= 0.07, "{score:?}");
    }
}

#[test]
fn timeouts_in_the_tail_do_not_throttle_the_service() {
    let scenario = Scenario::new(&[(150, Profile::new(30, 400, Tail(3.5)))]);
    let score = Scenario { timeout: Some(ms(1_400)), ..scenario }.score();
    score.assert(0.85, 1.3);
    assert!(score.overloads > 0.0 && score.overloads <= 0.07, "{score:?}");
}

#[test]
fn a_service_that_thrashes_keeps_its_throughput() {
    let profile = Profile { excess: Excess::Thrashes, ..Profile::new(25, 400, Tail(3.5)) };
    Scenario::new(&[(150, profile)]).score().assert(0.8, 1.3);
}

#[test]
#[ignore = "slow"]
fn several_clients_share_a_service() {
    let scenario = Scenario::new(&[(400, Profile::new(60, 400, Tail(2.5)))]);
    let score = Scenario { clients: 6, callers: 50, ..scenario }.score();
    score.assert(0.9, 1.8);
    assert!(score.share >= 0.3, "{score:?}");
}

/// A round is as many calls as the limit, whatever their weight, so this takes longer.
#[test]
fn weighted_calls_find_the_capacity() {
    let scenario = Scenario::new(&[(500, Profile::new(20, 400, Tail(3.5)))]);
    Scenario { weight: 7, ..scenario }.score().assert(0.85, 1.3);
}

#[test]
fn quick_health_checks_do_not_throttle_the_traffic_that_follows() {
    for seed in first_seeds(5) {
        Sim::run(seed, async |rt| {
            let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
            let service = Service::new(&rt, Profile::new(30, 3, Tail(3.5)));
            for _ in 0..300 + 40 * seed {
                limiter.run(service.call()).await.unwrap().unwrap();
            }

            service.set(Profile::new(30, 300, Tail(3.5)));
            let _callers = saturate(&rt, &limiter, &service);
            rt.sleep(ms(45_000)).await;
            assert_settled(&rt, &limiter, 30).await;
        });
    }
}

#[test]
fn calls_that_take_no_time_do_not_spoil_the_baseline() {
    Sim::run(0, async |rt| {
        let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
        for _ in 0..500 {
            limiter.run_judged(|()| Outcome::Success, async {}).await.unwrap();
        }
        assert_eq!(limiter.limit(), 20);

        let service = Service::new(&rt, Profile::new(30, 300, Tail(3.5)));
        let _callers = saturate(&rt, &limiter, &service);
        rt.sleep(ms(45_000)).await;
        assert_settled(&rt, &limiter, 30).await;
    });
}

#[test]
fn a_limit_that_is_pinned_during_a_dip_adapts_again_when_released() {
    for (pinned, millis) in [(2, 0), (2, 30_000), (60, 0), (60, 30_000)] {
        Sim::run(0, async |rt| {
            let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new()).unwrap();
            let service = Service::new(&rt, Profile::new(30, 300, Tail(2.0)));
            let _callers = saturate(&rt, &limiter, &service);
            while limiter.stats().lowered < 3 {
                rt.sleep(ms(10)).await;
            }

            let free = AdaptiveConcurrencySettings::default;
            limiter
                .apply(&AdaptiveConcurrencySettings { min: pinned, max: pinned, ..free() })
                .unwrap();
            rt.sleep(ms(millis)).await;
            assert_eq!(limiter.limit(), pinned);

            limiter.apply(&free()).unwrap();
            rt.sleep(ms(90_000)).await;
            assert_settled(&rt, &limiter, 30).await;
        });
    }
}

fn saturate(rt: &Sim, limiter: &AdaptiveConcurrency, service: &Service) -> Vec<Task<()>> {
    let (limiter, service) = (limiter.clone(), service.clone());
    callers(rt, 100, move || async move {
        limiter.run(service.call()).await.unwrap().unwrap();
    })
}

/// Checks that the mean limit of the next 20 s is near the `capacity`.
async fn assert_settled(rt: &Sim, limiter: &AdaptiveConcurrency, capacity: u32) {
    let mut limits = [0; 20];
    for limit in &mut limits {
        rt.sleep(ms(1_000)).await;
        *limit = limiter.limit();
    }
    let mean = limits.iter().sum::<u32>() / 20;
    assert!(mean.abs_diff(capacity) <= capacity / 3, "the limits are {limits:?}");
}

#[derive(Clone)]
struct Scenario {
    /// How many seconds the service keeps each profile.
    phases: Vec<(u32, Profile)>,
    /// Each client has its own limiter and callers.
    clients: u32,
    callers: u32,
    weight: u32,
    timeout: Option<Duration>,
}

/// The first tenth of a run only counts for `ramp`.
#[derive(Debug)]
struct Score {
    /// Successful work, as a fraction of what the workers and the callers allow.
    goodput: f64,
    /// The mean latency of admitted calls, as a multiple of their latency without load.
    latency: f64,
    overloads: f64,
    /// Seconds from the last change until the limits admit 80 % of the ideal load.
    ramp: f64,
    /// The smallest client's work, as a fraction of an equal share.
    share: f64,
}

#[derive(Clone, Copy, Default)]
struct Totals {
    calls: f64,
    overloads: f64,
    work: f64,
    latency: f64,
}

struct Client {
    limiter: AdaptiveConcurrency,
    totals: Arc<Mutex<Totals>>,
    _callers: Vec<Task<()>>,
}

impl Scenario {
    fn new(phases: &[(u32, Profile)]) -> Self {
        Self { phases: phases.to_vec(), clients: 1, callers: 100, weight: 1, timeout: None }
    }

    /// The medians over the seeds.
    fn score(&self) -> Score {
        let seeds = 0..if is_soak() { 11 } else { 3 };
        let scores: Vec<_> = seeds.map(|seed| Sim::run(seed, |rt| self.clone().run(rt))).collect();
        let median = |field: fn(&Score) -> f64| {
            let mut values: Vec<_> = scores.iter().map(field).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        let score = Score {
            goodput: median(|score| score.goodput),
            latency: median(|score| score.latency),
            overloads: median(|score| score.overloads),
            ramp: median(|score| score.ramp),
            share: median(|score| score.share),
        };
        println!("{score:.3?}");
        score
    }

    async fn run(self, rt: Sim) -> Score {
        let service = Service::new(&rt, self.phases[0].1);
        let clients: Vec<_> = (0..self.clients).map(|_| self.client(&rt, &service)).collect();
        let seconds: u32 = self.phases.iter().map(|phase| phase.0).sum();
        let scored_from = rt.now() + ms(100) * seconds;

        let mut possible = 0.0;
        let mut ramp = f64::INFINITY;
        for &(seconds, profile) in &self.phases {
            service.set(profile);
            let ideal = f64::from(profile.workers.min(self.clients * self.callers));
            ramp = f64::INFINITY;
            for second in 1..=seconds {
                rt.sleep(ms(1_000)).await;
                let limit: u32 = clients.iter().map(|client| client.limiter.limit()).sum();
                if f64::from(limit / self.weight) >= 0.8 * ideal {
                    ramp = ramp.min(second.into());
                }
                if rt.now() <= scored_from {
                    for client in &clients {
                        *client.totals.lock().unwrap() = Totals::default();
                    }
                } else if profile.error_rate < 1.0 {
                    possible += ideal;
                }
            }
        }

        let totals: Vec<_> = clients.iter().map(|client| *client.totals.lock().unwrap()).collect();
        let sum = |field: fn(&Totals) -> f64| totals.iter().map(field).sum::<f64>();
        let work = sum(|totals| totals.work);
        let least = totals.iter().map(|totals| totals.work).fold(work, f64::min);
        Score {
            goodput: work / possible,
            latency: sum(|totals| totals.latency) / work,
            overloads: sum(|totals| totals.overloads) / sum(|totals| totals.calls),
            ramp,
            share: least * f64::from(self.clients) / work,
        }
    }

    fn client(&self, rt: &Sim, service: &Service) -> Client {
        let limiter = AdaptiveConcurrency::new(rt, Adaptation::new()).unwrap();
        let totals = Arc::new(Mutex::new(Totals::default()));
        let Self { weight, timeout: time_limit, .. } = *self;
        let shared = Arc::new((rt.clone(), service.clone(), limiter.clone(), Arc::clone(&totals)));
        let call = move || async move {
            let (rt, service, limiter, totals) = &*shared;
            let permit = limiter.acquire_many(weight).await.unwrap();
            let begun = rt.now();
            let result = match time_limit {
                Some(limit) => timeout(rt, limit, service.call()).await.unwrap_or(Err(Unavailable)),
                None => service.call().await,
            };
            limiter.complete(permit, judge(&result));

            let mut totals = totals.lock().unwrap();
            totals.calls += 1.0;
            match result {
                Ok(work) => {
                    totals.work += work.as_secs_f64();
                    totals.latency += (rt.now() - begun).as_secs_f64();
                }
                Err(Unavailable) => totals.overloads += 1.0,
            }
        };
        Client { limiter, totals, _callers: callers(rt, self.callers, call) }
    }
}

impl Score {
    #[track_caller]
    fn assert(&self, min_goodput: f64, max_latency: f64) {
        assert!(self.goodput >= min_goodput && self.latency <= max_latency, "{self:?}");
    }
}
