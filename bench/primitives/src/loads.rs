//! Cache misses: loading a value, waiting for another caller's load, and missing in two layers.

use std::fmt;
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode, TtlCache};
use tokio::time::timeout;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Side, TokioHost};
use crate::{Outcome, check, in_tasks, yield_once};

const PEER: &str = "quick_cache with an expiry";

/// The default time to live.
const TTL: Duration = Duration::from_mins(5);

/// So short that an entry has expired when its key is requested again.
const SHORT_TTL: Duration = Duration::from_micros(1);

/// A multiple of each number of callers, so that all of them share each load.
const CALLS: u64 = 20_000;

/// Roughly what an entry takes on a node.
const NODE_BYTES: usize = 150;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for size in [100, 10_000] {
        catalog.add(format!("cache miss, new key, {size} entries"), move || new_keys(host, size));
    }
    for size in [100, 10_000] {
        catalog.add(format!("cache miss, expired key, {size} entries"), move || {
            expired_keys(host, size)
        });
    }
    for size in [10, 1_000] {
        catalog.add(format!("cache load shared by {size} callers"), move || shared(host, size));
    }
    for size in [100, 10_000] {
        catalog.add(format!("`LayeredCache` miss, {size} entries"), move || layered(host, size));
    }
}

/// `quick_cache` has no expiry, so its values carry one.
struct Expiring {
    cache: quick_cache::sync::Cache<u64, (u64, Instant)>,
    ttl: Duration,
}

impl Expiring {
    fn new(size: usize, ttl: Duration) -> Arc<Self> {
        Arc::new(Self { cache: quick_cache::sync::Cache::new(size), ttl })
    }

    /// Like ours, it returns no expired value, and runs one load for all callers of a key.
    async fn get_or_load<E>(
        &self,
        key: u64,
        load: impl Future<Output = Result<u64, E>>,
    ) -> Result<u64, E> {
        loop {
            match self.cache.get_value_or_guard_async(&key).await {
                Ok((value, expiry)) if Instant::now() < expiry => return Ok(value),
                Ok(old) => drop(self.cache.remove_if(&key, |entry| *entry == old)),
                Err(guard) => {
                    let value = load.await?;
                    let _ = guard.insert((value, Instant::now() + self.ttl));
                    return Ok(value);
                }
            }
        }
    }
}

async fn load(key: u64) -> Result<u64, fmt::Error> {
    Ok(black_box(key))
}

/// Each key is new, so it is loaded and evicts another.
fn new_keys(host: &TokioHost, size: usize) -> Outcome<Benchmark> {
    misses(host, size, TTL, |number| number)
}

/// The keys all fit in the cache, and are requested in turn.
fn expired_keys(host: &TokioHost, size: usize) -> Outcome<Benchmark> {
    misses(host, size * 2, SHORT_TTL, move |number| number % size as u64)
}

fn misses(
    host: &TokioHost,
    size: usize,
    ttl: Duration,
    key_of: impl Fn(u64) -> u64 + Copy + Send + 'static,
) -> Outcome<Benchmark> {
    let ours = TtlCache::<u64, u64>::builder(size).default_ttl(ttl).build(&host.adapter)?;
    let ours = each_number(host, Arc::new(ours), move |cache, numbers| async move {
        for key in numbers.map(key_of) {
            black_box(cache.get_or_load(&key, || load(key)).await?);
        }
        Ok(())
    });
    let theirs = each_number(host, Expiring::new(size, ttl), move |cache, numbers| async move {
        for key in numbers.map(key_of) {
            black_box(cache.get_or_load(key, load(key)).await?);
        }
        Ok(())
    });
    Ok(Benchmark::new(ours).peer(PEER, None, theirs))
}

/// All callers request the same keys in the same order. Each load yields, so the others wait for it.
fn shared(host: &TokioHost, callers: u64) -> Outcome<Benchmark> {
    let load = async |key| {
        yield_once().await;
        load(key).await
    };

    let ours = Arc::new(TtlCache::<u64, u64>::new(&host.adapter, 10_000)?);
    let ours = each_number(host, ours, move |cache, numbers| {
        in_tasks(numbers.end - numbers.start, callers, async move |calls| {
            for key in numbers.start..numbers.start + calls {
                check("as the value", cache.get_or_load(&key, || load(key)).await?, key)?;
            }
            Ok(())
        })
    });
    let theirs = each_number(host, Expiring::new(10_000, TTL), move |cache, numbers| {
        in_tasks(numbers.end - numbers.start, callers, async move |calls| {
            for key in numbers.start..numbers.start + calls {
                check("as the value", cache.get_or_load(key, load(key)).await?, key)?;
            }
            Ok(())
        })
    });
    Ok(Benchmark::new(ours).operations(CALLS).peer(PEER, None, theirs))
}

/// Each key is new in both layers. No crate keeps the same guarantees, so the alternative is a
/// floor: it has no versions, checksums, quorums, breaker or invalidations.
fn layered(host: &TokioHost, size: usize) -> Outcome<Benchmark> {
    let rt = &host.adapter;

    let node = MemoryNode::new(rt, size * NODE_BYTES)?;
    let invalidations = node.invalidations(1_000)?;
    let remote = DistributedCache::<u64, u64>::builder().namespace("numbers");
    let remote = remote.node("cache-1", node).build(rt)?;
    let ours = LayeredCache::builder(&remote).local_capacity(size);
    let ours = ours.invalidations(invalidations).build()?;
    let ours = each_number(host, ours, |cache, keys| async move {
        for key in keys {
            black_box(cache.get_or_load(&key, async || load(key).await.map(Some)).await?);
        }
        Ok(())
    });

    let layers = (Expiring::new(size, TTL), MemoryNode::new(rt, size * NODE_BYTES)?);
    let floor = each_number(host, layers, |(near, node), keys| async move {
        for key in keys {
            black_box(near.get_or_load(key, read_through(&node, key)).await?);
        }
        Ok(())
    });
    Ok(Benchmark::new(ours).peer("quick_cache and bare calls of the node", None, floor))
}

async fn read_through(node: &MemoryNode, key: u64) -> Outcome<u64> {
    let limit = Duration::from_secs(1);
    let name = format!("numbers:{key}");
    if let Some(bytes) = timeout(limit, node.get(name.as_bytes())).await?? {
        return Ok(u64::from_le_bytes(bytes[..].try_into()?));
    }

    let value = load(key).await?;
    let bytes = value.to_le_bytes();
    timeout(limit, node.insert_if(name.as_bytes(), None, &bytes, Some(TTL))).await??;
    Ok(value)
}

/// Gives each round the numbers that follow those of the round before.
fn each_number<C, F>(
    host: &TokioHost,
    cache: C,
    round: impl Fn(C, Range<u64>) -> F + 'static,
) -> Side
where
    C: Clone + 'static,
    F: Future<Output = Outcome> + Send + 'static,
{
    let next = AtomicU64::new(0);
    host.side(move |count| {
        let first = next.fetch_add(count, Ordering::Relaxed);
        round(cache.clone(), first..first + count)
    })
}
