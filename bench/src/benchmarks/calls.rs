//! Limits and policies around a call that succeeds immediately.

use std::fmt;
use std::future::{Ready, poll_fn, ready};
use std::hint::black_box;
use std::num::NonZeroU32;
use std::time::Duration;

use governor::Quota;
use governor::clock::DefaultClock;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, BreakerConfig, CircuitBreaker, Policy, Retry, Stage};
use mtaio_tokio::Tokio;
use tower::{BoxError, Service, ServiceBuilder, service_fn};

use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost, repeated};

/// A limit that is never reached, either as a rate or as a burst.
pub(super) const MANY: NonZeroU32 = NonZeroU32::new(1_000_000_000).unwrap();
pub(super) const PERMITS: u32 = 1_000;
const ATTEMPTS: u32 = 3;
pub(super) const LONG: Duration = Duration::from_secs(60);

pub(super) fn benchmarks(host: &TokioHost) -> Outcome<Vec<Benchmark>> {
    let mut benchmarks = vec![rate_check(host)?];
    benchmarks.extend(policies(host));
    Ok(benchmarks)
}

/// Both read the CPU's time-stamp counter.
fn rate_check(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = host.adapter.clone().with_fast_clock();
    let ours = RateLimiter::with_runtime(&rt, Rate::per_second(MANY.get())?, u32::MAX)?;
    let quota = Quota::per_second(MANY).allow_burst(NonZeroU32::MAX);
    let theirs = governor::RateLimiter::direct_with_clock(quota, DefaultClock::default());
    Ok(Benchmark::new("rate limit check", repeated(move || ours.try_acquire().is_ok())).peer(
        "governor",
        Some(Target::Cpu(1.5)),
        repeated(move || theirs.check().is_ok()),
    ))
}

#[derive(Clone, Copy)]
enum Stages {
    /// Retry, rate limit, concurrency limit and timeout, which tower has too.
    Four,
    /// Those, and a circuit breaker.
    Five,
    FiveBoxed,
    FiveDyn,
}

fn policies(host: &TokioHost) -> [Benchmark; 4] {
    let ours = |stages| {
        let rt = host.adapter.clone();
        host.side(move |count| call_policy(rt.clone(), stages, count))
    };
    let erased = |name, stages| {
        Benchmark::new(name, ours(stages)).peer("the plain policy", None, ours(Stages::Five))
    };
    [
        Benchmark::new("policy of four stages", ours(Stages::Four)).peer(
            "tower",
            None,
            tower(host),
        ),
        Benchmark::new("policy of five stages", ours(Stages::Five)).peer(
            "tower without a breaker",
            Some(Target::Cpu(1.0)),
            tower(host),
        ),
        erased("`BoxPolicy` of five stages", Stages::FiveBoxed),
        erased("`DynPolicy` of five stages", Stages::FiveDyn),
    ]
}

async fn call_policy(rt: Tokio, stages: Stages, count: u64) -> Outcome {
    let rate = RateLimiter::with_runtime(&rt, Rate::per_second(MANY.get())?, MANY.get())?;
    let permits = ConcurrencyLimiter::with_runtime(&rt, PERMITS)?;
    let breaker = CircuitBreaker::with_runtime(&rt, BreakerConfig::new())?;
    let retry = || {
        let retry = Retry::exponential(Duration::from_millis(100)).max_attempts(ATTEMPTS).build();
        retry.map(|retry| Policy::with_runtime(&rt).retry(retry))
    };
    let four = retry()?.rate_limit(&rate).concurrency_limit(&permits).timeout(LONG).build()?;
    let five = retry()?.breaker(&breaker).rate_limit(&rate).concurrency_limit(&permits);
    let five = five.timeout(LONG).build()?;

    match stages {
        Stages::Four => repeat(four, count).await,
        Stages::Five => repeat(five, count).await,
        Stages::FiveBoxed => repeat(five.boxed::<u64, fmt::Error>(), count).await,
        Stages::FiveDyn => repeat(five.into_dyn::<fmt::Error>(), count).await,
    }
}

async fn repeat<S: Stage<u64, fmt::Error>>(policy: Policy<S>, count: u64) -> Outcome {
    for _ in 0..count {
        black_box(policy.run(|_: Attempt| answer()).await?);
    }
    Ok(())
}

pub(super) fn answer() -> Ready<Result<u64, fmt::Error>> {
    ready(Ok(black_box(1)))
}

fn tower(host: &TokioHost) -> Side {
    host.side(async |count| {
        let mut service = ServiceBuilder::new()
            .rate_limit(MANY.get().into(), Duration::from_secs(1))
            .retry(Again(ATTEMPTS))
            .concurrency_limit(PERMITS as usize)
            .timeout(LONG)
            .service(service_fn(|()| answer()));
        for _ in 0..count {
            poll_fn(|cx| service.poll_ready(cx)).await?;
            black_box(service.call(()).await?);
        }
        Ok(())
    })
}

/// Retries a failed call immediately.
#[derive(Clone)]
struct Again(u32);

impl tower::retry::Policy<(), u64, BoxError> for Again {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut (), result: &mut Result<u64, BoxError>) -> Option<Ready<()>> {
        if result.is_ok() || self.0 == 1 {
            return None;
        }
        self.0 -= 1;
        Some(ready(()))
    }

    fn clone_request(&mut self, (): &()) -> Option<()> {
        Some(())
    }
}
