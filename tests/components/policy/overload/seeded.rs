//! Random policies recover from a random disturbance.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt, stream};
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, Outcome, Rate, RateLimiter,
    ResourceLimiter,
};
use mtaio::policy::{
    Always, BreakerSettings, Endpoints, HedgeSettings, Limit, Policy, PolicySettings, RetrySettings,
};
use mtaio::time::Deadline;
use mtaio::{Runtime, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::overload::{Remote, Timeline, Traffic, Unavailable, pick};
use mtaio_test::{first_seeds, is_soak, scaled};

/// Cases from which it is hard to recover.
const HARD_SEEDS: [u64; 6] = [480, 1_035, 220, 442, 528, 577];

#[derive(Debug)]
struct Case {
    traffic: Traffic,
    settings: PolicySettings,
    limit: LimitKind,
    call: CallKind,
    /// Whether each call is the load of a new key, whose caller has the deadline.
    is_cached: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum LimitKind {
    Fixed,
    Adaptive,
    Resource,
    /// A rate limit with `max_wait`, inside a fixed limit, as in the guide.
    FixedAndRate,
}

#[derive(Clone, Copy, Debug)]
enum CallKind {
    Plain,
    Stream,
    /// Two endpoints that lead to the same service, each with a limit of half its workers.
    Endpoints,
}

#[test]
#[ignore = "slow"]
fn any_policy_recovers_from_any_passing_disturbance() {
    let mut failures = Vec::new();
    let seeds = if is_soak() { 1_000 } else { scaled(100) };
    for seed in first_seeds(seeds).chain(HARD_SEEDS.into_iter().take(scaled(6) as usize)) {
        let verdict = Sim::run(seed, async |rt| {
            let case = Case::draw(&rt, seed % 5 == 4);
            let timeline = case.run(&rt).await;
            case.traffic
                .check(&timeline)
                .map_err(|fault| format!("seed {seed}: {fault}, in {case:?}"))
        });
        failures.extend(verdict.err());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

impl Case {
    fn draw(rt: &Sim, is_cached: bool) -> Self {
        let mut traffic = Traffic::draw(rt);
        let mean = traffic.service.mean;
        let hedge = HedgeSettings { after: 3 * mean, at_most: 2 };
        let settings = PolicySettings {
            deadline: Some(mean * pick(rt, &[12, 25])),
            retry: pick(rt, &[None, Some(RetrySettings::default())]),
            hedge: pick(rt, &[None, None, Some(hedge)]),
            breaker: pick(rt, &[None, Some(BreakerSettings::default())]),
            timeout: Some(mean * pick(rt, &[6, 10])),
            ..PolicySettings::default()
        };

        let limits = [
            LimitKind::Fixed,
            LimitKind::Adaptive,
            LimitKind::Adaptive,
            LimitKind::Resource,
            LimitKind::FixedAndRate,
        ];
        let call = pick(rt, &[CallKind::Plain, CallKind::Stream, CallKind::Endpoints]);
        let limit = pick(rt, &limits);
        if limit == LimitKind::Adaptive {
            traffic.allow_for_regrowth();
        }
        Self { traffic, settings, limit, call, is_cached }
    }

    async fn run(&self, rt: &Sim) -> Timeline {
        let workers = self.traffic.service.workers;
        let fixed = ConcurrencyLimiter::new(rt, workers).unwrap();
        let rate = |times: f64| {
            let rate = Rate::hertz(times * self.traffic.capacity()).unwrap();
            RateLimiter::new(rt, rate, workers).unwrap()
        };
        let ample = rate(1_000.0);

        match self.limit {
            LimitKind::Fixed => self.send(rt, &fixed, &ample).await,
            LimitKind::Adaptive => {
                let adaptive = AdaptiveConcurrency::new(rt, Adaptation::new()).unwrap();
                self.send(rt, &adaptive, &ample).await
            }
            LimitKind::Resource => {
                self.send(rt, &ResourceLimiter::new(fixed, rate(0.9)), &ample).await
            }
            LimitKind::FixedAndRate => {
                let rate = rate(0.9).max_wait(2 * self.traffic.service.mean).unwrap();
                self.send(rt, &fixed, &rate).await
            }
        }
    }

    async fn send<P: Limiter + Clone>(&self, rt: &Sim, limit: &P, rate: &RateLimiter) -> Timeline {
        let limit = Limit::new(limit).learning(|_: &Unavailable| Outcome::Overload);
        let mut settings = self.settings.clone();
        let callers_deadline = settings.deadline.take_if(|_| self.is_cached);
        let policy =
            Policy::builder(rt).settings(&settings, Always).unwrap().limit(limit).rate_limit(rate);
        let policy = Arc::new(policy.build().unwrap());
        let has_limits = matches!(self.call, CallKind::Endpoints);
        let permits = self.traffic.service.workers / 2;
        let endpoints = Endpoints::least_busy([(), ()]).configure(move |(), endpoint| {
            // A limiter draws a random number, so an unused one would change the other cases.
            if !has_limits {
                return Ok(endpoint);
            }
            let limit = ConcurrencyLimiter::new(endpoint.runtime(), permits)?;
            Ok(endpoint.concurrency_limit(&limit))
        });
        let endpoints = endpoints.build(rt).unwrap();

        let call = |remote: Remote| {
            let (policy, endpoints, kind) = (Arc::clone(&policy), endpoints.clone(), self.call);
            async move {
                match kind {
                    CallKind::Plain => policy.run(async move |_| remote.call().await).await.is_ok(),
                    CallKind::Stream => {
                        let open = async move |_| {
                            let first = remote.call().await?;
                            Ok::<_, Unavailable>(stream::iter([Ok::<_, Unavailable>(first); 2]))
                        };
                        let Ok(items) = policy.run_stream(open).await else { return false };
                        items.try_collect::<Vec<_>>().await.is_ok()
                    }
                    CallKind::Endpoints => {
                        let attempt = async move |_: Arc<()>, _| remote.call().await;
                        endpoints.run(&*policy, attempt).await.is_ok()
                    }
                }
            }
        };
        let Some(time) = callers_deadline else { return self.traffic.run(rt, call).await };

        let cache = Arc::new(TtlCache::<u64, bool>::new(rt, 16).unwrap());
        let cached_call = |remote| {
            let (rt, cache) = (rt.clone(), Arc::clone(&cache));
            let call: BoxFuture<'_, bool> = Box::pin(call(remote));
            async move {
                let key = rt.entropy();
                let load = cache.get_or_load(&key, || call.map(Ok::<_, Unavailable>));
                matches!(Deadline::after(&rt, time).run(&rt, load).await, Ok(Ok(true)))
            }
        };
        self.traffic.run(rt, cached_call).await
    }
}
