//! A whole request: a cache hit, a call that waits, a labelled counter and a histogram. Concurrent
//! tasks share the components, which have their default settings.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

use mtaio::cache::TtlCache;
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, Policy, UnlessPermanent};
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

pub(super) fn list_hot_paths<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("a whole request", || request(host, Some(Target::Cpu(0.8))));
}

pub(super) fn list_variants<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    let two_workers = TokioHost::two_workers;
    catalog.add("a whole request, two workers", move || request(&two_workers()?, None));
    catalog.add("a whole request, watched policy", || watched(host));
    catalog.add("a whole request, watched policy, two workers", move || watched(&two_workers()?));
}

/// The target applies to the peers without a breaker.
fn request(host: &TokioHost, target: Option<Target>) -> Outcome<Benchmark> {
    let policy = Policy::standard(&host.adapter, UnlessPermanent);
    let call = answer_later_or_any_error;

    let plain = theirs(host, default_layers(call))?;
    let boxed = theirs(host, BoxCloneSyncService::new(default_layers(call)))?;
    let with_breaker = theirs(host, default_layers_with_breaker(call)?)?;

    Ok(Benchmark::new(ours(host, policy, Registry::new())?)
        .round(ROUND)
        .peer("other crates, without a breaker", target, plain)
        .peer("other crates, boxed, without a breaker", target, boxed)
        .peer("other crates, with a breaker", None, with_breaker))
}

/// Measures the cost of exporting a policy's metrics.
fn watched(host: &TokioHost) -> Outcome<Benchmark> {
    let standard = || Policy::standard(&host.adapter, UnlessPermanent);
    let policy = standard();
    let registry = Registry::new();
    registry.watch_policy("supplier", &policy)?;

    let unwatched = ours(host, standard(), Registry::new())?;
    let benchmark = Benchmark::new(ours(host, policy, registry)?).round(ROUND);
    Ok(benchmark.peer("the same, not watched", None, unwatched))
}

fn ours(host: &TokioHost, policy: Policy<BoxError>, registry: Registry) -> Outcome<Side> {
    let cache = TtlCache::new(&host.adapter, CAPACITY)?;
    let replies = registry.counters("replies_total", "Replies.", ["method", "status"])?;
    let seconds = registry.histogram("seconds", "Latency.")?;
    for key in 0..KEYS {
        cache.insert(key, key);
    }

    let shared = Arc::new((cache, policy, replies, seconds, registry));
    Ok(host.in_tasks(move |requests| {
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
    Ok(host.in_tasks(move |requests| {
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
