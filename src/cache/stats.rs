//! The counters of a cache in one process.

use std::ops::AddAssign;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mtaio_runtime::Runtime;

use super::local::ttl_cache::TtlCache;

/// Counters for a cache since it was built, and its current size, returned by
/// [`TtlCache::stats`](super::TtlCache::stats).
///
/// All numbers are exact. The shards are read one at a time, so a snapshot that is taken while other threads use the
/// cache may be slightly inconsistent.
///
/// `insertions` is always the sum of `len`, `evictions`, `expirations`, `replacements`, `removals` and
/// `rejections`.
///
/// # Diagnosing a low hit ratio
///
/// The counters are cumulative, so compare two snapshots.
///
/// | symptom | cause | fix |
/// | --- | --- | --- |
/// | `evictions` close to `misses` | the cache is too small, or most keys are read once | try a larger capacity |
/// | `expirations` close to `misses` | values expire before they are reread | a longer TTL with explicit invalidation, or `refresh_ahead` |
/// | many `removals` | invalidation is too broad | remove keys or tags instead of calling `clear` |
/// | many `replacements` | values are written more than read | insert on read |
/// | any `rejections` | values are too heavy for a shard | more capacity or fewer `shards` |
/// | many `misses`, few `insertions` | loads fail, or keys change during them | check `load_failures` |
///
/// To compare capacities and eviction policies, record the keys that you look up, replay them, and
/// read `hit_rate`. Double the capacity until the hit ratio levels off. If no capacity helps,
/// remove the key's fields that don't affect the value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheStats {
    /// Lookups that found a value.
    pub hits: u64,
    /// Lookups that found no value, or an expired one.
    pub misses: u64,
    /// Expired values that were returned instead of waiting or failing. Their lookups count as misses.
    pub stale: u64,
    /// Insertions, including values that were too heavy to be cached.
    pub insertions: u64,
    /// Entries that were evicted because the cache was full.
    pub evictions: u64,
    /// Entries that expired.
    pub expirations: u64,
    /// Values that were replaced by a new value of the same key.
    pub replacements: u64,
    /// Entries that were removed explicitly.
    pub removals: u64,
    /// Values that were not cached because they weigh more than a shard may hold.
    pub rejections: u64,
    /// Loads that returned a value.
    pub loads: u64,
    /// Loads that failed, panicked or were dropped.
    pub load_failures: u64,
    /// Misses that got a [cached error](super::TtlCacheBuilder::error_ttl), or a stale value in its
    /// place, instead of waiting for a load.
    pub error_hits: u64,
    /// Calls of the removal listener that panicked.
    pub listener_panics: u64,
    /// The number of entries. It includes expired entries that have not been freed.
    pub len: usize,
    /// The total weight of the entries. Without a weigher, each entry weighs 1.
    pub weight: u64,
    /// The age of the oldest running load, or zero if there is none.
    ///
    /// While many loads run, the value can be 100 ms old. The load of a missing key doesn't read the
    /// clock, so it counts from its first waiter or the first reading that sees it. A load stops
    /// counting once its key is changed or invalidated.
    pub oldest_load: Duration,
}

impl CacheStats {
    /// Returns the number of lookups: hits and misses.
    pub const fn gets(&self) -> u64 {
        self.hits + self.misses
    }

    /// Returns the fraction of lookups that found a value, from 0 to 1. It is 0 before the first lookup.
    pub fn hit_rate(&self) -> f64 {
        if self.gets() == 0 { 0.0 } else { self.hits as f64 / self.gets() as f64 }
    }
}

impl AddAssign for CacheStats {
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.stale += other.stale;
        self.insertions += other.insertions;
        self.evictions += other.evictions;
        self.expirations += other.expirations;
        self.replacements += other.replacements;
        self.removals += other.removals;
        self.rejections += other.rejections;
        self.loads += other.loads;
        self.load_failures += other.load_failures;
        self.error_hits += other.error_hits;
        self.listener_panics += other.listener_panics;
        self.len += other.len;
        self.weight += other.weight;
        self.oldest_load = self.oldest_load.max(other.oldest_load);
    }
}

impl<K, V, S> TtlCache<K, V, S> {
    /// Returns the capacity: a number of entries, or their total weight if there is a
    /// [weigher](super::TtlCacheBuilder::weigher).
    pub fn capacity(&self) -> u64 {
        self.inner.capacity.load(Ordering::Relaxed)
    }

    /// Returns the number of entries. It includes expired entries that have not been freed.
    ///
    /// After [`invalidate_tag`](Self::invalidate_tag) has invalidated many entries, this takes linear time until they
    /// have all been freed.
    #[doc(alias = "entry_count")]
    pub fn len(&self) -> usize {
        (0..self.inner.shards.len()).map(|shard| self.lock(shard).len()).sum()
    }

    /// Returns whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total weight of the entries: 1 for each if there is no
    /// [weigher](super::TtlCacheBuilder::weigher).
    #[doc(alias = "weighted_size")]
    pub fn weight(&self) -> u64 {
        (0..self.inner.shards.len()).map(|shard| self.lock(shard).stats().weight).sum()
    }

    /// Returns the counters of this cache.
    ///
    /// This also finds the age of the oldest running load, for the metrics, which takes time in
    /// proportion to the number of loads. While many loads run, it does so at most once in 100 ms.
    ///
    /// After [`invalidate_tag`](Self::invalidate_tag) has invalidated many entries, this takes time
    /// linear in the size of the cache: tens of milliseconds for a million entries. That lasts until
    /// they have all been freed, which [`maintain_every`](Self::maintain_every) does in the background.
    pub fn stats(&self) -> CacheStats {
        let mut stats = CacheStats::default();
        for shard in 0..self.inner.shards.len() {
            let mut shard = self.lock(shard);
            let oldest_load = shard.flights.oldest_load(|| self.inner.rt.now());
            stats += CacheStats { oldest_load, ..shard.stats() };
        }
        stats.stale = self.inner.stale.load(Ordering::Relaxed);
        if let Some(notifier) = &self.inner.notifier {
            stats.listener_panics = notifier.panics.load(Ordering::Relaxed);
        }
        stats
    }
}
