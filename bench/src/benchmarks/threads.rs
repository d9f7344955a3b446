//! Two threads that do nothing but call one shared component, beside one thread.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use mtaio::cache::TtlCache;
use mtaio::event::{Event, EventEmitter};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, CircuitBreaker, Endpoints, Policy, Retry, RetryBudget};

use super::policies::{LONG, MANY, PERMITS, answer};
use crate::harness::{Benchmark, Outcome, Side, TokioHost};

const KEYS: u64 = 10_000;

/// Long enough for the scheduler to give each thread a core.
const ROUND: Duration = Duration::from_millis(50);

struct Number(u64);

impl Event for Number {
    const NAME: &'static str = "number";
}

pub(super) fn benchmarks([_, host]: &[TokioHost; 2]) -> Outcome<Vec<Benchmark>> {
    let mut all = vec![nothing_shared(host)];
    all.extend(cache_hits(host)?);
    all.extend([policy(host)?, budget(host)?, timed_breaker(host)?, endpoints(host)?, emit(host)]);
    all.extend(counters(host)?);
    all.push(histogram(host)?);
    Ok(all)
}

/// Shows what the machine allows: two virtual CPUs may share a core.
fn nothing_shared(host: &TokioHost) -> Benchmark {
    compare(host, "formatting a number, which shares nothing", async |call| {
        black_box(black_box(call).to_string());
        Ok(())
    })
}

fn cache_hits(host: &TokioHost) -> Outcome<[Benchmark; 3]> {
    let room = usize::try_from(2 * KEYS)?;
    let ours = TtlCache::builder(room).default_ttl(None).build(&host.adapter)?;
    let quick = quick_cache::sync::Cache::new(room);
    for key in 0..KEYS {
        ours.insert(key, key);
        quick.insert(key, key);
    }

    let hit = |value: Option<u64>| Ok(black_box(value).map(drop).ok_or("a lookup missed")?);
    let spread = |call: u64| call * 7_919 % KEYS;
    let ours = Arc::new(ours);
    let hot = Arc::clone(&ours);
    Ok([
        compare(host, "cache hit, no TTL, 10,000 keys", async move |call| {
            hit(ours.get(&spread(call)))
        }),
        compare(host, "the same in quick_cache", async move |call| hit(quick.get(&spread(call)))),
        compare(host, "cache hit, no TTL, one key", async move |_| hit(hot.get(&0))),
    ])
}

fn policy(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let policy = Policy::builder(rt)
        .retry(Retry::builder().build()?)
        .breaker(&CircuitBreaker::builder(rt).build()?)
        .rate_limit(&RateLimiter::new(rt, Rate::per_second(MANY.get())?, MANY.get())?)
        .concurrency_limit(&ConcurrencyLimiter::new(rt, PERMITS)?)
        .timeout(LONG)
        .build()?;
    Ok(compare(host, "policy of five stages", async move |_| {
        black_box(policy.run(|_: Attempt| answer()).await?);
        Ok(())
    }))
}

fn budget(host: &TokioHost) -> Outcome<Benchmark> {
    let budget = RetryBudget::builder(0.2).build()?;
    Ok(compare(host, "deposit in a retry budget", async move |_| {
        budget.deposit();
        Ok(())
    }))
}

fn timed_breaker(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let breaker = CircuitBreaker::builder(rt).time_window(LONG).build()?;
    let policy = Policy::builder(rt).breaker(&breaker).build()?;
    Ok(compare(host, "breaker with a time window", async move |_| {
        black_box(policy.run(|_: Attempt| answer()).await?);
        Ok(())
    }))
}

fn endpoints(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let endpoints = Endpoints::least_busy(["a", "b", "c"]).build(rt)?;
    let policy = Policy::builder(rt).retry(Retry::builder().build()?).build()?;
    Ok(compare(host, "the least busy of three `Endpoints`, with a retry", async move |_| {
        black_box(endpoints.run(&policy, |_, _| answer()).await?);
        Ok(())
    }))
}

fn emit(host: &TokioHost) -> Benchmark {
    let emitter = EventEmitter::new();
    for _ in 0..10 {
        emitter.on(async |number: &Number| _ = black_box(number.0));
    }
    compare(host, "emit to 10 empty handlers", async move |call| {
        emitter.emit(Number(call)).await;
        Ok(())
    })
}

fn counters(host: &TokioHost) -> Outcome<[Benchmark; 2]> {
    const STATUSES: [&str; 4] = ["200", "204", "404", "500"];
    let replies = Registry::new().counters("replies_total", "Replies.", ["method", "status"])?;
    let ok = replies.with(["GET", "200"]);
    Ok([
        compare(host, "labelled counter, looked up each time", async move |call| {
            replies.with(["GET", STATUSES[call as usize % STATUSES.len()]]).inc();
            Ok(())
        }),
        compare(host, "labelled counter, through a kept handle", async move |_| {
            ok.inc();
            Ok(())
        }),
    ])
}

fn histogram(host: &TokioHost) -> Outcome<Benchmark> {
    let seconds = Registry::new().histogram("seconds", "Latency.")?;
    Ok(compare(host, "histogram", async move |call| {
        seconds.record((call * 7_919 % 1_000) as f64 / 1e3);
        Ok(())
    }))
}

/// `operation` gets the number of the call. The threads get different numbers.
fn compare(
    host: &TokioHost,
    name: &str,
    operation: impl AsyncFn(u64) -> Outcome + Send + Sync + 'static,
) -> Benchmark {
    let runtime = Arc::clone(&host.runtime);
    let repeat = Arc::new(move |calls: Range<u64>| {
        runtime.block_on(async {
            for call in calls {
                operation(call).await?;
            }
            Ok(())
        })
    });
    let benchmark = Benchmark::new(name, on_threads(2, repeat.clone()));
    benchmark.round(ROUND).max_rounds(15).peer("one thread", None, on_threads(1, repeat))
}

fn on_threads(threads: u64, repeat: Arc<dyn Fn(Range<u64>) -> Outcome + Send + Sync>) -> Side {
    Box::new(move |count| {
        let start = Instant::now();
        thread::scope(|scope| {
            let running = Vec::from_iter((0..threads).map(|thread| {
                let calls = count * thread / threads..count * (thread + 1) / threads;
                scope.spawn(|| repeat(calls))
            }));
            running.into_iter().try_for_each(|thread| thread.join().or(Err("a thread panicked"))?)
        })?;
        Ok(start.elapsed().as_nanos() as f64)
    })
}
