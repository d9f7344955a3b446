//! A whole request: a cache hit, a call that waits, a labelled counter and a histogram. Concurrent
//! tasks share the components, which have their default settings.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use futures::future::try_join_all;
use mtaio::cache::TtlCache;
use mtaio::monitor::Registry;
use mtaio::policy::{Attempt, Policy, PolicySettings, UnlessPermanent};
use mtaio::settings::CacheSettings;
use tower::{Service, ServiceExt};

use super::metrics::{PeerCounters, labels, latency, peer_histogram};
use super::policies::{answer_later_or_any_error, default_layers};
use super::threads::{CAPACITY, KEYS, ROUND, key};
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const TASKS: u64 = 16;
const PEER: &str = "quick_cache, tower and prometheus-client";

pub(super) fn benchmarks(one_thread: &TokioHost) -> Outcome<[Benchmark; 2]> {
    let compare = |name, host, target| -> Outcome<Benchmark> {
        let benchmark = Benchmark::new(name, ours(host)?).round(ROUND);
        Ok(benchmark.peer(PEER, Some(target), theirs(host)?))
    };
    let two_threads = TokioHost::two_threads()?;
    Ok([
        compare("a whole request, one thread", one_thread, Target::Cpu(1.4))?,
        compare("a whole request, two threads", &two_threads, Target::Wall(1.0))?,
    ])
}

fn ours(host: &TokioHost) -> Outcome<Side> {
    let rt = &host.adapter;
    let cache = TtlCache::new(rt, CAPACITY)?;
    let policy =
        Policy::builder(rt).settings(&PolicySettings::default(), UnlessPermanent)?.build()?;
    let registry = Registry::new();
    let replies = registry.counters("replies_total", "Replies.", ["method", "status"])?;
    let seconds = registry.histogram("seconds", "Latency.")?;
    for key in 0..KEYS {
        cache.insert(key, key);
    }

    let shared = Arc::new((cache, policy, replies, seconds));
    Ok(in_tasks(host, move |requests| {
        let shared = Arc::clone(&shared);
        async move {
            let (cache, policy, replies, seconds) = &*shared;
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
fn theirs(host: &TokioHost) -> Outcome<Side> {
    let ttl = CacheSettings::default().default_ttl.ok_or("there is no default TTL")?;
    let cache = quick_cache::sync::Cache::new(CAPACITY);
    let service = default_layers(answer_later_or_any_error);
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
