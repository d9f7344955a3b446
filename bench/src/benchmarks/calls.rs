//! Limits and policies around a call that succeeds.

use std::cell::Cell;
use std::fmt;
use std::future::{Ready, poll_fn, ready};
use std::hint::black_box;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use governor::Quota;
use governor::clock::DefaultClock;
use mtaio::limit::{ConcurrencyLimiter, KeyedRateLimiter, Rate, RateLimiter};
use mtaio::policy::{Attempt, BreakerConfig, CircuitBreaker, Endpoints, Policy, Retry, Stage};
use mtaio_tokio::Tokio;
use tower::util::BoxService;
use tower::{BoxError, Service, ServiceBuilder, service_fn};

use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost, repeated};

/// A limit that is never reached, either as a rate or as a burst.
pub(super) const MANY: NonZeroU32 = NonZeroU32::new(1_000_000_000).unwrap();
pub(super) const PERMITS: u32 = 1_000;
const ATTEMPTS: u32 = 3;
pub(super) const LONG: Duration = Duration::from_secs(60);

pub(super) fn benchmarks(host: &TokioHost) -> Outcome<Vec<Benchmark>> {
    let fast = host.adapter.clone().with_fast_clock();
    let mut benchmarks = vec![
        rate_check("default clock", &host.adapter, 3.5)?,
        rate_check("fast clock", &fast, 1.5)?,
        keyed_rate_check("default clock", &host.adapter, 2.0)?,
        keyed_rate_check("fast clock", &fast, 1.2)?,
    ];
    benchmarks.extend(policies(host)?);
    for (count, target) in [(3, 50.0), (20, 100.0), (100, 270.0)] {
        benchmarks.push(endpoints(host, count, target)?);
    }
    Ok(benchmarks)
}

/// governor always reads the CPU's time-stamp counter, as the fast clock does.
fn rate_check(clock: &str, rt: &Tokio, target: f64) -> Outcome<Benchmark> {
    let ours = RateLimiter::with_runtime(rt, Rate::per_second(MANY.get())?, u32::MAX)?;
    let ours = repeated(move || ours.try_acquire().is_ok());

    let quota = Quota::per_second(MANY).allow_burst(NonZeroU32::MAX);
    let theirs = governor::RateLimiter::direct_with_clock(quota, DefaultClock::default());
    let theirs = repeated(move || theirs.check().is_ok());

    let benchmark = Benchmark::new(format!("rate limit check, {clock}"), ours);
    Ok(benchmark.peer("governor", Some(Target::Cpu(target)), theirs))
}

/// The buckets refill slowly, so that no key is ever idle and forgotten.
fn keyed_rate_check(clock: &str, rt: &Tokio, target: f64) -> Outcome<Benchmark> {
    let ours = KeyedRateLimiter::<u64, _>::with_runtime(rt, Rate::per_second(1)?, MANY.get())?;
    let ours = each_key(move |key| ours.try_acquire(&key).is_ok());

    let theirs = governor::RateLimiter::keyed(Quota::per_second(NonZeroU32::MIN).allow_burst(MANY));
    let theirs = each_key(move |key| theirs.check_key(&key).is_ok());

    let benchmark = Benchmark::new(format!("rate limit check by key, {clock}"), ours);
    Ok(benchmark.peer("governor", Some(Target::Cpu(target)), theirs))
}

/// Checks 10,000 keys in turn.
fn each_key(check: impl Fn(u64) -> bool + 'static) -> Side {
    let key = Cell::new(0);
    repeated(move || check(key.replace((key.get() + 1) % 10_000)))
}

fn policies(host: &TokioHost) -> Outcome<[Benchmark; 5]> {
    let rt = &host.adapter;
    let rate = RateLimiter::with_runtime(rt, Rate::per_second(MANY.get())?, MANY.get())?;
    let permits = ConcurrencyLimiter::with_runtime(rt, PERMITS)?;
    let breaker = CircuitBreaker::with_runtime(rt, BreakerConfig::new())?;
    let retry = || {
        let retry = Retry::exponential(Duration::from_millis(100)).max_attempts(ATTEMPTS).build();
        retry.map(|retry| Policy::with_runtime(rt).retry(retry))
    };
    let four = || retry()?.rate_limit(&rate).concurrency_limit(&permits).timeout(LONG).build();
    let five = || {
        let stages = retry()?.breaker(&breaker).rate_limit(&rate).concurrency_limit(&permits);
        stages.timeout(LONG).build()
    };

    let tower = || host.side(async |count| call_service(layers(answer), count).await);
    let boxed =
        || host.side(async |count| call_service(BoxService::new(layers(answer)), count).await);
    let target = |ratio| Some(Target::Cpu(ratio));
    Ok([
        Benchmark::new("policy of four stages", calls(host, four()?, answer)).peer(
            "tower",
            target(1.1),
            tower(),
        ),
        waiting(host, four()?),
        Benchmark::new("policy of five stages", calls(host, five()?, answer)).peer(
            "tower without a breaker",
            target(1.3),
            tower(),
        ),
        Benchmark::new(
            "`BoxPolicy` of four stages",
            calls(host, four()?.boxed::<u64, fmt::Error>(), answer),
        )
        .peer("tower's `BoxService`", target(1.8), boxed()),
        Benchmark::new(
            "`DynPolicy` of four stages",
            calls(host, four()?.into_dyn::<fmt::Error>(), answer),
        )
        .peer("tower's `BoxService`", target(1.9), boxed()),
    ])
}

/// Each side runs in a task. In `block_on`, each wait would make system calls that hide the rest.
fn waiting<S: Stage<u64, fmt::Error> + 'static>(host: &TokioHost, policy: Policy<S>) -> Benchmark {
    let policy = Arc::new(policy);
    let ours = host.side(move |count| {
        let policy = Arc::clone(&policy);
        in_task(async move {
            for _ in 0..count {
                black_box(policy.run(|_: Attempt| answer_later()).await?);
            }
            Ok(())
        })
    });
    let tower = host.side(async |count| in_task(call_service(layers(answer_later), count)).await);

    let benchmark = Benchmark::new("policy of four stages, call that waits", ours);
    benchmark.peer("tower", Some(Target::Cpu(2.2)), tower)
}

async fn in_task(work: impl Future<Output = Outcome> + Send + 'static) -> Outcome {
    tokio::spawn(work).await?
}

/// Healthy endpoints without limits, beside the same policy without endpoints.
fn endpoints(host: &TokioHost, count: u32, target: f64) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let policy = || Policy::with_runtime(rt).retry(Retry::builder().build()?).build();
    let names = (0..count).map(|number| format!("replica-{number}"));
    let client = Arc::new((Endpoints::least_busy(names).build(rt)?, policy()?));
    let ours = host.side(move |count| {
        let client = Arc::clone(&client);
        async move {
            let (endpoints, policy) = &*client;
            for _ in 0..count {
                black_box(endpoints.run(policy, |_, _| answer()).await?);
            }
            Ok(())
        }
    });

    let benchmark = Benchmark::new(format!("call through {count} `Endpoints`"), ours);
    Ok(benchmark.peer("its retry alone", Some(Target::Cpu(target)), calls(host, policy()?, answer)))
}

type Response = Result<u64, fmt::Error>;

fn calls<S, C, F>(host: &TokioHost, policy: Policy<S>, call: C) -> Side
where
    S: Stage<u64, fmt::Error> + 'static,
    C: Fn() -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Response> + Send,
{
    let runtime = Arc::clone(&host.runtime);
    Box::new(move |count| {
        runtime.block_on(async {
            let start = Instant::now();
            for _ in 0..count {
                black_box(policy.run(|_: Attempt| call()).await?);
            }
            Ok(start.elapsed().as_nanos() as f64)
        })
    })
}

pub(super) fn answer() -> Ready<Response> {
    ready(Ok(black_box(1)))
}

/// Waits once, so that a timeout has to start its timer.
async fn answer_later() -> Response {
    smol::future::yield_now().await;
    answer().await
}

/// The four stages in tower.
fn layers<F: Future<Output = Response> + Send>(
    call: impl Fn() -> F + Copy + Send,
) -> impl Service<(), Response = u64, Error = BoxError, Future: Send> + Send {
    ServiceBuilder::new()
        .rate_limit(MANY.get().into(), Duration::from_secs(1))
        .retry(Again(ATTEMPTS))
        .concurrency_limit(PERMITS as usize)
        .timeout(LONG)
        .service(service_fn(move |()| call()))
}

async fn call_service<S: Service<()>>(mut service: S, count: u64) -> Result<(), S::Error> {
    for _ in 0..count {
        poll_fn(|cx| service.poll_ready(cx)).await?;
        black_box(service.call(()).await?);
    }
    Ok(())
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
