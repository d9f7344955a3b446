//! A whole request: a cache hit, a call that waits, a labelled counter and a histogram. Concurrent
//! tasks share the components, which have their default settings.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use futures::future::try_join_all;
use mtaio::cache::TtlCache;
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, Policy, Stage, UnlessPermanent};
use mtaio::settings::CacheSettings;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

use super::metrics::{PeerCounters, labels, latency, peer_histogram};
use super::policies::{
    SharedService, answer_later_or_any_error, default_layers, default_layers_with_breaker,
};
use super::threads::{CAPACITY, KEYS, ROUND, key};
use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const TASKS: u64 = 16;
const WITH_BREAKER: &str = "other crates, with a breaker";
const WITHOUT_BREAKER: &str = "other crates, without a breaker";

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, one_thread: &'a TokioHost) {
    let two_threads = TokioHost::two_threads;
    let targets =
        Targets { with_breaker: Some(Target::Cpu(0.85)), without_breaker: Some(Target::Cpu(1.25)) };

    catalog.add("a whole request, one thread", || typed(one_thread, targets));
    catalog.add("a whole request, two threads", move || typed(&two_threads()?, Targets::default()));
    catalog.add("a whole request, stored policy, one thread", || stored(one_thread));
    catalog.add("a whole request, stored policy, two threads", move || stored(&two_threads()?));
    catalog.add("a whole request, watched policy, one thread", || watched(one_thread));
    catalog.add("a whole request, watched policy, two threads", move || watched(&two_threads()?));
}

#[derive(Default)]
struct Targets {
    with_breaker: Option<Target>,
    without_breaker: Option<Target>,
}

fn typed(host: &TokioHost, targets: Targets) -> Outcome<Benchmark> {
    let policy = Policy::standard(&host.adapter, UnlessPermanent);
    let with_breaker = default_layers_with_breaker(answer_later_or_any_error)?;
    let without_breaker = default_layers(answer_later_or_any_error);

    Ok(Benchmark::new(ours(host, policy, Registry::new())?)
        .round(ROUND)
        .peer(WITH_BREAKER, targets.with_breaker, theirs(host, with_breaker)?)
        .peer(WITHOUT_BREAKER, targets.without_breaker, theirs(host, without_breaker)?))
}

/// Every side erases the type of its policy, as it would for a struct field.
fn stored(host: &TokioHost) -> Outcome<Benchmark> {
    let policy = Policy::standard(&host.adapter, UnlessPermanent).into_dyn::<BoxError>();
    let with_breaker = default_layers_with_breaker(answer_later_or_any_error)?;
    let without_breaker = default_layers(answer_later_or_any_error);

    Ok(Benchmark::new(ours(host, policy, Registry::new())?)
        .round(ROUND)
        .peer(WITH_BREAKER, None, theirs(host, BoxCloneSyncService::new(with_breaker))?)
        .peer(WITHOUT_BREAKER, None, theirs(host, BoxCloneSyncService::new(without_breaker))?))
}

/// The cost of exporting a stored policy's metrics.
fn watched(host: &TokioHost) -> Outcome<Benchmark> {
    let stored = || Policy::standard(&host.adapter, UnlessPermanent).into_dyn::<BoxError>();
    let policy = stored();
    let registry = Registry::new();
    registry.watch_policy("supplier", &policy)?;

    let unwatched = ours(host, stored(), Registry::new())?;
    let benchmark = Benchmark::new(ours(host, policy, registry)?).round(ROUND);
    Ok(benchmark.peer("the same, not watched", None, unwatched))
}

fn ours<S>(host: &TokioHost, policy: Policy<S>, registry: Registry) -> Outcome<Side>
where
    S: Stage<u64, BoxError> + 'static,
{
    let cache = TtlCache::new(&host.adapter, CAPACITY)?;
    let replies = registry.counters("replies_total", "Replies.", ["method", "status"])?;
    let seconds = registry.histogram("seconds", "Latency.")?;
    for key in 0..KEYS {
        cache.insert(key, key);
    }

    let shared = Arc::new((cache, policy, replies, seconds, registry));
    Ok(in_tasks(host, move |requests| {
        let shared = Arc::clone(&shared);
        async move {
            let (cache, policy, replies, seconds, _registry) = &*shared;
            for request in requests {
                black_box(cache.get(&key(request)).ok_or("a lookup missed")?);
                let response = policy.run(|_: Attempt| answer_later_or_any_error()).await;
                black_box(response.map_err(|error| format!("{error:?}"))?);
                replies.with(labels(request)).inc();
                seconds.record(latency(request));
            }
            Ok(())
        }
    }))
}

/// `quick_cache` has no expiry, so its values carry one.
fn theirs(host: &TokioHost, service: impl SharedService) -> Outcome<Side> {
    let ttl = CacheSettings::default().default_ttl.ok_or("there is no default TTL")?;
    let cache = quick_cache::sync::Cache::new(CAPACITY);
    for key in 0..KEYS {
        cache.insert(key, (key, Instant::now() + ttl));
    }

    let shared = Arc::new((cache, PeerCounters::default(), peer_histogram()));
    Ok(in_tasks(host, move |requests| {
        let shared = Arc::clone(&shared);
        let mut service = service.clone();
        async move {
            let (cache, replies, seconds) = &*shared;
            for request in requests {
                let entry = cache.get(&key(request)).filter(|(_, expiry)| Instant::now() < *expiry);
                black_box(entry.ok_or("a lookup missed")?);
                black_box(service.ready().await?.call(()).await?);
                replies.get_or_create(&labels(request).into()).inc();
                seconds.observe(latency(request));
            }
            Ok(())
        }
    }))
}

/// Divides the requests among the tasks. `serve` gets the numbers of one task's requests.
fn in_tasks<F>(host: &TokioHost, serve: impl Fn(Range<u64>) -> F + 'static) -> Side
where
    F: Future<Output = Outcome> + Send + 'static,
{
    host.side(move |count| {
        let share = |task| serve(count * task / TASKS..count * (task + 1) / TASKS);
        let tasks = Vec::from_iter((0..TASKS).map(share));
        async move { try_join_all(tasks.into_iter().map(tokio::spawn)).await?.into_iter().collect() }
    })
}
