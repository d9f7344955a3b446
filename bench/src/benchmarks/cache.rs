//! A cached value, in the process and in the near layer of a shared cache.

use std::fmt;
use std::hash::Hash;
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache};
use mtaio::settings::CacheSettings;
use mtaio_tokio::Tokio;

use crate::catalog::Catalog;
use crate::harness::{Benchmark, Outcome, Side, Target, TokioHost};

const KEYS: u64 = 100_000;
const NEAR_KEYS: u64 = 100;
const DAY: Duration = Duration::from_hours(24);
const INTEGER_TARGET: Target = Target::Cpu(1.4);
const TTL_TARGET: Target = Target::Cpu(0.8);
const STRING_TARGET: Target = Target::Cpu(1.25);

pub(super) fn list_hot_paths<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    catalog.add("cache hit with a TTL", || hits_with_defaults(&host.adapter, &Load::hits()));
    catalog.add("cache hit with a TTL, `get_or_load`", || hits_with_loader(host, &Load::hits()));
}

pub(super) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    let rt = &host.adapter;
    catalog.add("cache hit, no TTL, integer keys", || {
        requests(rt, &Load::hits(), |key| key, INTEGER_TARGET)
    });
    catalog
        .add("cache hit, no TTL, string keys", || requests(rt, &Load::hits(), text, STRING_TARGET));
    catalog.add("cache get and insert, integer keys", || {
        requests(rt, &Load::popular(), |key| key, INTEGER_TARGET)
    });
    catalog.add("cache get and insert, string keys", || {
        requests(rt, &Load::popular(), text, STRING_TARGET)
    });
    catalog.add("cache miss in `get_or_load`", || misses(host));
    catalog.add("near-cache hit", || near_hits(host));
}

fn text(key: u64) -> String {
    format!("user:{key:08}")
}

/// The sequence of requested keys, as numbers, and the capacity of each cache.
struct Load {
    keys: Vec<u64>,
    room: u64,
    quick_room: u64,
}

impl Load {
    /// All keys in random order. There is room for all of them, so every request hits.
    fn hits() -> Self {
        // A prime step visits every key once before it repeats any.
        let keys = (0..KEYS).map(|at| at * 611_953 % KEYS).collect();
        let room = KEYS / 4 * 5;
        Self { keys, room, quick_room: room }
    }

    /// Keys whose popularity follows Zipf's law: the second is requested half as often as the first, the
    /// third a third as often. There is room for a tenth of them, and four of five requests hit.
    ///
    /// With the same capacity, `quick_cache` would evict 6 % more entries than we do. It gets 15 % more capacity, so
    /// that both evict equally often.
    fn popular() -> Self {
        let mut state = 1_u64;
        let keys = (0..1_000_000).map(|_| {
            // Knuth's 64-bit linear congruential generator.
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let random = (state >> 11) as f64 / (1_u64 << 53) as f64;
            (KEYS as f64).powf(random) as u64
        });
        let room = KEYS / 10;
        Self { keys: keys.collect(), room, quick_room: room / 20 * 23 }
    }
}

/// Entries have the default time to live, so each hit reads the clock. `quick_cache` has no expiry,
/// so its values carry one.
fn hits_with_defaults(rt: &Tokio, load: &Load) -> Outcome<Benchmark> {
    let ttl = CacheSettings::default().default_ttl.ok_or("there is no default TTL")?;
    let keys = Arc::new(load.keys.clone());

    let ours = TtlCache::<u64, u64>::new(rt, usize::try_from(load.room)?)?;
    let ours = warmed(&keys, move |key| {
        if black_box(ours.get(key)).is_none() {
            ours.insert(*key, 1);
        }
    })?;

    let quick = quick_cache::sync::Cache::new(usize::try_from(load.quick_room)?);
    let quick = warmed(&keys, move |key| {
        let entry = quick.get(key).filter(|(_, expiry)| Instant::now() < *expiry);
        if black_box(entry).is_none() {
            quick.insert(*key, (1_u64, Instant::now() + ttl));
        }
    })?;

    let moka = moka::sync::Cache::builder().max_capacity(load.room).time_to_live(ttl).build();
    let moka = warmed(&keys, move |key| {
        if black_box(moka.get(key)).is_none() {
            moka.insert(*key, 1_u64);
        }
    })?;

    let benchmark = Benchmark::new(ours);
    Ok(benchmark
        .peer("quick_cache with an expiry", Some(TTL_TARGET), quick)
        .peer("moka", None, moka))
}

/// Like [`hits_with_defaults`], through each cache's method that loads a missing value.
fn hits_with_loader(host: &TokioHost, load: &Load) -> Outcome<Benchmark> {
    let ttl = CacheSettings::default().default_ttl.ok_or("there is no default TTL")?;
    let keys = Arc::new(load.keys.clone());

    let cache = Arc::new(TtlCache::<u64, u64>::new(&host.adapter, usize::try_from(load.room)?)?);
    let our_keys = Arc::clone(&keys);
    let mut ours = host.side(move |count| {
        let cache = Arc::clone(&cache);
        let keys = Arc::clone(&our_keys);
        async move {
            for key in keys.iter().cycle().take(count as usize) {
                black_box(cache.get_or_load(key, async || Ok::<_, fmt::Error>(1)).await?);
            }
            Ok(())
        }
    });
    ours(KEYS)?;

    let room = usize::try_from(load.quick_room)?;
    let cache = Arc::new(quick_cache::sync::Cache::<u64, (u64, Instant)>::new(room));
    let mut quick = host.side(move |count| {
        let cache = Arc::clone(&cache);
        let keys = Arc::clone(&keys);
        async move {
            for key in keys.iter().cycle().take(count as usize) {
                let load = async { Ok::<_, fmt::Error>((1, Instant::now() + ttl)) };
                let (value, expiry) = cache.get_or_insert_async(key, load).await?;
                if expiry <= Instant::now() {
                    cache.remove(key);
                }
                black_box(value);
            }
            Ok(())
        }
    });
    quick(KEYS)?;

    Ok(Benchmark::new(ours).peer("quick_cache with an expiry", Some(TTL_TARGET), quick))
}

/// Like [`each`], but requests every key once beforehand.
fn warmed(keys: &Arc<Vec<u64>>, request: impl Fn(&u64) + 'static) -> Outcome<Side> {
    let mut side = each(keys, request);
    side(KEYS)?;
    Ok(side)
}

/// Each request gets the value of its key, and inserts it if it is missing. Nothing has a time to live.
fn requests<K>(rt: &Tokio, load: &Load, key: fn(u64) -> K, target: Target) -> Outcome<Benchmark>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
{
    let ours = TtlCache::builder(usize::try_from(load.room)?);
    let ours = ours.default_ttl(None).build(rt)?;
    let quick = quick_cache::sync::Cache::new(usize::try_from(load.quick_room)?);
    let moka = moka::sync::Cache::new(load.room);
    let keys: Arc<Vec<K>> = Arc::new(load.keys.iter().map(|number| key(*number)).collect());
    for key in keys.iter().take(usize::try_from(KEYS)?) {
        ours.insert(key.clone(), 1_u64);
        quick.insert(key.clone(), 1_u64);
        moka.insert(key.clone(), 1_u64);
    }
    let ours = each(&keys, move |key| {
        if black_box(ours.get(key)).is_none() {
            ours.insert(key.clone(), 1);
        }
    });
    let quick = each(&keys, move |key| {
        if black_box(quick.get(key)).is_none() {
            quick.insert(key.clone(), 1);
        }
    });
    let moka = each(&keys, move |key| {
        if black_box(moka.get(key)).is_none() {
            moka.insert(key.clone(), 1);
        }
    });
    Ok(Benchmark::new(ours).peer("quick_cache", Some(target), quick).peer("moka", None, moka))
}

/// Calls `request` for each key in turn.
fn each<K: 'static>(keys: &Arc<Vec<K>>, request: impl Fn(&K) + 'static) -> Side {
    let (keys, mut next) = (Arc::clone(keys), 0);
    Box::new(move |count| {
        let start = Instant::now();
        for _ in 0..count {
            request(&keys[next]);
            next = if next + 1 == keys.len() { 0 } else { next + 1 };
        }
        Ok(start.elapsed().as_nanos() as f64)
    })
}

/// Each key is new, so it is loaded and evicts another. Nothing has a time to live.
fn misses(host: &TokioHost) -> Outcome<Benchmark> {
    const ROOM: usize = 10_000;
    let load = async |key: u64| Ok::<_, fmt::Error>(black_box(key));

    let ours = TtlCache::<u64, u64>::builder(ROOM).default_ttl(None);
    let ours = Arc::new(ours.build(&host.adapter)?);
    let ours = host.side(move |count| {
        let cache = Arc::clone(&ours);
        async move {
            for key in new_keys(count) {
                black_box(cache.get_or_load(&key, || load(key)).await?);
            }
            Ok(())
        }
    });

    let quick = Arc::new(quick_cache::sync::Cache::<u64, u64>::new(ROOM));
    let quick = host.side(move |count| {
        let cache = Arc::clone(&quick);
        async move {
            for key in new_keys(count) {
                black_box(cache.get_or_insert_async(&key, load(key)).await?);
            }
            Ok(())
        }
    });
    let target = Some(Target::Cpu(3.0));
    Ok(Benchmark::new(ours).peer("quick_cache", target, quick))
}

fn new_keys(count: u64) -> Range<u64> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let first = NEXT.fetch_add(count, Ordering::Relaxed);
    first..first + count
}

/// Uses a TTL and invalidations, on tokio's own clock. The values outlive the benchmark, because a
/// value that has expired on the nodes is never a near-cache hit.
fn near_hits(host: &TokioHost) -> Outcome<Benchmark> {
    let rt = host.adapter.clone();
    let ours = host.runtime.block_on(async {
        let node = MemoryNode::new(&rt, 64 << 20)?;
        let invalidations = node.client().invalidations(1_000)?;
        let shared = DistributedCache::<u64, u64>::builder()
            .namespace("numbers")
            .node("cache-1", node)
            .default_ttl(DAY);
        let shared = shared.build(&rt)?;
        let cache =
            LayeredCache::builder(&shared).local_ttl(DAY).invalidations(invalidations).build()?;
        for key in 0..NEAR_KEYS {
            cache.insert(&key, &key).await?;
        }
        Outcome::Ok(cache)
    })?;
    let ours = host.side(move |count| {
        let cache = ours.clone();
        async move {
            for turn in 0..count {
                black_box(cache.get(&(turn % NEAR_KEYS)).await?);
            }
            Ok(())
        }
    });
    let moka = moka::future::Cache::builder().max_capacity(10_000).time_to_live(DAY).build();
    host.runtime.block_on(async {
        for key in 0..NEAR_KEYS {
            moka.insert(key, key).await;
        }
    });
    let moka = host.side(move |count| {
        let cache = moka.clone();
        async move {
            for turn in 0..count {
                black_box(cache.get(&(turn % NEAR_KEYS)).await);
            }
            Ok(())
        }
    });
    let target = Some(Target::Cpu(0.6));
    Ok(Benchmark::new(ours).peer("moka future", target, moka))
}
