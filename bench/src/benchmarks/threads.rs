//! Two threads that do nothing but call one shared component, beside one thread.

use core::fmt::NumBuffer;
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use mtaio::cache::TtlCache;
use mtaio::event::{Event, EventEmitter};
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::monitor::Registry;
use mtaio::policy::{
    Attempt, CircuitBreaker, Endpoints, Policy, Retry, RetryBudget, UnlessPermanent,
};
use mtaio_bench::measure;
use tower::BoxError;
use tower::retry::budget::{Budget, TpsBudget};

use super::metrics::{PeerCounters, labels, latency, peer_histogram};
use super::policies::{
    LONG, MANY, PERMITS, SharedService, TOWER, TOWER_WITH_BREAKER, answer, call_service,
    default_layers, default_layers_with_breaker,
};
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Row, Side, TokioHost};

pub(super) const KEYS: u64 = 10_000;
pub(super) const CAPACITY: usize = 2 * KEYS as usize;

/// Long enough for the scheduler to give each thread a core.
pub(super) const ROUND: Duration = Duration::from_millis(50);

/// Makes the calls with these numbers on the current thread. Each thread gets different numbers.
type Calls = Arc<dyn Fn(Range<u64>) -> Outcome + Send + Sync>;

struct Number(u64);

impl Event for Number {
    const NAME: &'static str = "number";
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, [_, host]: &'a [TokioHost; 2]) {
    catalog.add("formatting a number, which shares nothing", || Ok(nothing_shared(host)));
    catalog.add("cache hit, no TTL, 10,000 keys", || cache_hits(host, key));
    catalog.add("cache hit, no TTL, one key", || cache_hits(host, |_| 0));
    catalog.add("standard policy", || standard_policy(host));
    catalog.add("policy of five stages", || policy(host));
    catalog.add("deposit in a retry budget", || budget(host));
    catalog.add("breaker with a time window", || timed_breaker(host));
    catalog.add("the least busy of three `Endpoints`, with a retry", || endpoints(host));
    catalog.add("emit to 10 empty handlers", || Ok(emit(host)));
    catalog.add("labelled counter, looked up each time", || counter(host));
    catalog.add("labelled counter, through a kept handle", || kept_counter(host));
    catalog.add("histogram", || histogram(host));
}

/// Prints millions of calls per second. The rows are in the order of [`alone`] and [`beside`].
pub(super) fn print(rows: &[Row]) {
    let cells = |one: f64, two: f64| {
        let [on_one, on_two] = [one, two].map(|nanos| measure::Number(1e3 / nanos));
        format!("{on_one} | {on_two} | {:.2}", one / two)
    };
    let [own, peers @ ..] = rows else { return };
    let ours = format!("{} | {}", own.benchmark, cells(own.theirs, own.ours));

    if peers.is_empty() {
        println!("| {ours} | | | | |");
    }
    for [two, one] in peers.as_chunks().0 {
        println!("| {ours} | {} | {} |", two.peer, cells(one.theirs, two.theirs));
    }
}

/// The key that a call looks up. A prime step visits every key once before it repeats any.
pub(super) fn key(call: u64) -> u64 {
    call * 7_919 % KEYS
}

/// Shows what the machine allows: two virtual CPUs may share a core.
/// It doesn't allocate, because two threads' small blocks can share a cache line.
fn nothing_shared(host: &TokioHost) -> Benchmark {
    alone(host, async |call| {
        black_box(black_box(call).format_into(&mut NumBuffer::new()));
        Ok(())
    })
}

fn cache_hits(
    host: &TokioHost,
    key: impl Fn(u64) -> u64 + Copy + Send + Sync + 'static,
) -> Outcome<Benchmark> {
    let ours = TtlCache::builder(CAPACITY).default_ttl(None).build(&host.adapter)?;
    let theirs = quick_cache::sync::Cache::new(CAPACITY);
    for key in 0..KEYS {
        ours.insert(key, key);
        theirs.insert(key, key);
    }

    let hit = |value: Option<u64>| Ok(black_box(value).map(drop).ok_or("a lookup missed")?);
    let ours = alone(host, async move |call| hit(ours.get(&key(call))));
    Ok(beside(ours, "quick_cache", calls(host, async move |call| hit(theirs.get(&key(call))))))
}

fn standard_policy(host: &TokioHost) -> Outcome<Benchmark> {
    let call = || async { answer().await.map_err(BoxError::from) };
    let policy = Policy::standard(&host.adapter, UnlessPermanent);
    let ours = alone(host, async move |_| {
        black_box(policy.run(|_: Attempt| call()).await.map_err(|error| format!("{error:?}"))?);
        Ok(())
    });

    let benchmark = beside(ours, TOWER, service_calls(host, default_layers(call)));
    let with_breaker = service_calls(host, default_layers_with_breaker(call)?);
    Ok(beside(benchmark, TOWER_WITH_BREAKER, with_breaker))
}

fn policy(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let policy = Policy::builder(rt)
        .retry(Retry::builder().any_error().build()?)
        .breaker(&CircuitBreaker::builder(rt).build()?)
        .rate_limit(&RateLimiter::new(rt, Rate::per_second(MANY.get())?, MANY.get())?)
        .concurrency_limit(&ConcurrencyLimiter::new(rt, PERMITS)?)
        .timeout(LONG)
        .build()?;
    Ok(alone(host, async move |_| {
        black_box(policy.run(|_: Attempt| answer()).await?);
        Ok(())
    }))
}

fn budget(host: &TokioHost) -> Outcome<Benchmark> {
    let budget = RetryBudget::builder(0.2).build()?;
    let ours = alone(host, async move |_| {
        budget.deposit();
        Ok(())
    });

    let budget = TpsBudget::default();
    let theirs = calls(host, async move |_| {
        budget.deposit();
        Ok(())
    });
    Ok(beside(ours, "tower's `TpsBudget`", theirs))
}

fn timed_breaker(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let breaker = CircuitBreaker::builder(rt).time_window(LONG).build()?;
    let policy = Policy::builder(rt).breaker(&breaker).build()?;
    Ok(alone(host, async move |_| {
        black_box(policy.run(|_: Attempt| answer()).await?);
        Ok(())
    }))
}

fn endpoints(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = &host.adapter;
    let endpoints = Endpoints::least_busy(["a", "b", "c"]).build(rt)?;
    let policy = Policy::builder(rt).retry(Retry::builder().any_error().build()?).build()?;
    Ok(alone(host, async move |_| {
        black_box(endpoints.run(&policy, |_, _| answer()).await?);
        Ok(())
    }))
}

fn emit(host: &TokioHost) -> Benchmark {
    let emitter = EventEmitter::new();
    for _ in 0..10 {
        emitter.on(async |number: &Number| _ = black_box(number.0));
    }
    alone(host, async move |call| {
        emitter.emit(Number(call)).await;
        Ok(())
    })
}

fn counter(host: &TokioHost) -> Outcome<Benchmark> {
    let replies = Registry::new().counters("replies_total", "Replies.", ["method", "status"])?;
    let ours = alone(host, async move |call| {
        replies.with(labels(call)).inc();
        Ok(())
    });

    let replies = PeerCounters::default();
    let theirs = calls(host, async move |call| {
        replies.get_or_create(&labels(call).into()).inc();
        Ok(())
    });
    Ok(beside(ours, "prometheus-client", theirs))
}

fn kept_counter(host: &TokioHost) -> Outcome<Benchmark> {
    let replies = Registry::new().counters("replies_total", "Replies.", ["method", "status"])?;
    let ok = replies.with(["GET", "200"]);
    let ours = alone(host, async move |_| {
        ok.inc();
        Ok(())
    });

    let ok = PeerCounters::default().get_or_create_owned(&("GET", "200"));
    let theirs = calls(host, async move |_| {
        ok.inc();
        Ok(())
    });
    Ok(beside(ours, "prometheus-client", theirs))
}

fn histogram(host: &TokioHost) -> Outcome<Benchmark> {
    let seconds = Registry::new().histogram("seconds", "Latency.")?;
    let ours = alone(host, async move |call| {
        seconds.record(latency(call));
        Ok(())
    });

    let seconds = peer_histogram();
    let theirs = calls(host, async move |call| {
        seconds.observe(latency(call));
        Ok(())
    });
    Ok(beside(ours, "prometheus-client", theirs))
}

/// Runs our operation on two threads, and on one.
fn alone(
    host: &TokioHost,
    operation: impl AsyncFn(u64) -> Outcome + Send + Sync + 'static,
) -> Benchmark {
    let ours = calls(host, operation);
    let benchmark = Benchmark::new(on_threads(2, Arc::clone(&ours)));
    benchmark.round(ROUND).max_rounds(15).peer("one thread", None, on_threads(1, ours))
}

/// Adds a peer on two threads, and on one.
fn beside(ours: Benchmark, peer: &'static str, theirs: Calls) -> Benchmark {
    let benchmark = ours.peer(peer, None, on_threads(2, Arc::clone(&theirs)));
    benchmark.peer("the peer on one thread", None, on_threads(1, theirs))
}

/// `operation` gets the number of the call.
fn calls(
    host: &TokioHost,
    operation: impl AsyncFn(u64) -> Outcome + Send + Sync + 'static,
) -> Calls {
    let runtime = Arc::clone(&host.runtime);
    Arc::new(move |calls| {
        runtime.block_on(async {
            for call in calls {
                operation(call).await?;
            }
            Ok(())
        })
    })
}

/// Each thread needs its own clone of the service. The clones share their budget and their breaker.
fn service_calls(host: &TokioHost, service: impl SharedService) -> Calls {
    let runtime = Arc::clone(&host.runtime);
    Arc::new(move |calls| runtime.block_on(call_service(service.clone(), calls.end - calls.start)))
}

fn on_threads(threads: u64, repeat: Calls) -> Side {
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
