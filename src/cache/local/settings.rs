use std::hash::Hash;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mtaio_runtime::Runtime;

use super::builder::{TtlCacheBuilder, part_of};
use super::reentry::refuse_reentry;
use super::ttl_cache::TtlCache;
use crate::config::{ConfigError, check, check_period};
#[cfg(feature = "serde")]
use crate::format::data::{sections, serde_by_setting};
use crate::sync::lock;

/// The settings of a [`TtlCache`], as plain data. They can [change](TtlCache::apply) while the cache is in
/// use.
///
/// # Examples
///
/// ```
/// use mtaio::settings::CacheSettings;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let settings = CacheSettings { capacity: 1_000, ..CacheSettings::default() };
/// let cache = settings.builder::<String, u32>().build(&rt)?;
/// cache.insert("ada".to_owned(), 1815);
/// cache.apply(&CacheSettings { capacity: 2_000, ..settings })?;
/// assert_eq!(cache.get("ada"), Some(1815));
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(not(feature = "settings"), allow(unnameable_types, reason = "`settings` exports it"))]
pub struct CacheSettings {
    /// The number of entries, or their total weight with a [`weigher`](TtlCacheBuilder::weigher). Required in a
    /// settings file, where it can also be a size such as `"64 MiB"`. Default: 10,000.
    pub capacity: u64,
    /// The time to live of an entry. With `None`, entries never expire. Default: 300 s.
    pub default_ttl: Option<Duration>,
    /// How long an entry may go unused before it expires. Default: `None`.
    pub time_to_idle: Option<Duration>,
    /// The maximum fraction by which each time to live is randomly shortened. Default: 0.1, so that entries that were
    /// loaded together don't expire together.
    pub ttl_jitter: f64,
    /// The fraction of its time to live after which an entry is reloaded in the background. Default: `None`.
    pub refresh_ahead: Option<f64>,
    /// How long an expired value is returned while it is reloaded. Default: `None`.
    pub stale_while_revalidate: Option<Duration>,
    /// How long an expired value is returned if its reload fails. Default: `None`.
    pub stale_on_error: Option<Duration>,
    /// How long callers wait for a reload if `stale_on_error` allows the expired value. Default: `None`.
    pub soft_timeout: Option<Duration>,
}

impl Default for CacheSettings {
    fn default() -> Self {
        Self {
            capacity: 10_000,
            default_ttl: Some(Duration::from_mins(5)),
            time_to_idle: None,
            ttl_jitter: 0.1,
            refresh_ahead: None,
            stale_while_revalidate: None,
            stale_on_error: None,
            soft_timeout: None,
        }
    }
}

impl CacheSettings {
    /// Returns a builder with these settings, which validates them. Use it to add settings that aren't plain data, such
    /// as a listener.
    pub fn builder<K: Hash + Eq, V>(&self) -> TtlCacheBuilder<K, V> {
        TtlCacheBuilder::new(self.clone())
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let is_allowed = (1..=MAX_CAPACITY).contains(&self.capacity);
        check(is_allowed, "capacity", self.capacity, "1 to 2^48")?;
        // For the two stale periods, zero means disabled.
        let if_any = |period: Option<Duration>| period.filter(|period| !period.is_zero());
        let stale_on_error = if_any(self.stale_on_error);
        check_period("default_ttl", self.default_ttl)?;
        check_period("time_to_idle", self.time_to_idle)?;
        check_period("stale_while_revalidate", if_any(self.stale_while_revalidate))?;
        check_period("stale_on_error", stale_on_error)?;
        check_period("soft_timeout", self.soft_timeout)?;
        check((0.0..=1.0).contains(&self.ttl_jitter), "ttl_jitter", self.ttl_jitter, "0 to 1")?;
        if let Some(part) = self.refresh_ahead {
            let allowed = "more than 0 and less than 1";
            check(part > 0.0 && part < 1.0, "refresh_ahead", part, allowed)?;
        }
        if let Some(limit) = self.soft_timeout {
            let value = format!("{limit:?} without `stale_on_error`");
            check(stale_on_error.is_some(), "soft_timeout", value, "both")?;
        }
        Ok(())
    }
}

impl<K: Hash + Eq, V, S> TtlCache<K, V, S> {
    /// Whether the capacity limits the number of entries rather than their total weight.
    pub(crate) fn counts_entries(&self) -> bool {
        self.inner.functions.weigher.is_none()
    }

    #[cfg(feature = "settings")]
    pub(crate) fn settings(&self) -> CacheSettings {
        let settings = self.lock(0).expiry.settings.clone();
        CacheSettings { capacity: self.inner.capacity.load(Ordering::Relaxed), ..settings }
    }

    /// Applies new settings while the cache is in use. In-flight loads and their waiters are unaffected.
    ///
    /// | setting | what happens to cached entries |
    /// | --- | --- |
    /// | `capacity` | entries that fit are kept. If it shrinks, the [eviction policy](crate::cache::Eviction) chooses which to evict |
    /// | `default_ttl`, `ttl_jitter`, `refresh_ahead` | nothing: they apply to entries that are inserted or touched from now on |
    /// | `time_to_idle` | if it changes, every idle timer restarts |
    /// | `stale_while_revalidate`, `stale_on_error`, `soft_timeout` | the new values apply to existing entries too |
    ///
    /// The number of [shards](TtlCacheBuilder::shards) is fixed, and the capacity is divided among them. If the cache
    /// may grow a lot, set the shard count when you build it. Each shard holds at least one entry, so a capacity below
    /// the number of shards is rounded up, as [`capacity`](TtlCache::capacity) then shows.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] for a setting that is out of range, as with the [builder](CacheSettings::builder). In that case,
    /// nothing changes.
    pub fn apply(&self, settings: &CacheSettings) -> Result<(), ConfigError> {
        settings.validate()?;
        let shards = self.inner.shards.len();
        // Every shard needs room for at least one entry.
        let capacity = settings.capacity.max(shards as u64);
        // Check before taking `changing`, whose holder may be waiting for the shard that a reentrant caller has locked.
        refuse_reentry(&self.inner.shards);
        let changing = lock(&self.inner.changing);
        for shard in 0..shards {
            let capacity = part_of(capacity, shard, shards);
            self.lock(shard).apply(capacity, settings.clone(), self.inner.rt.now());
        }
        self.inner.capacity.store(capacity, Ordering::Relaxed);
        drop(changing);
        let _turn = self.turn();
        for shard in 0..shards {
            self.edit(shard, |entries, now| entries.fit(now));
        }
        Ok(())
    }
}

/// The expected value shown in the error when the capacity is a size in bytes but there is no weigher.
pub(crate) const SIZE_NEEDS: &str = "a number of entries, or a `weigher` that returns bytes";

/// Small enough that sums of weights fit into 64 bits.
pub(in crate::cache) const MAX_CAPACITY: u64 = 1 << 48;

#[cfg(feature = "serde")]
serde_by_setting! { CacheSettings = CacheSettings::default(); }

#[cfg(feature = "serde")]
sections! {
    CacheSettings {
        capacity, default_ttl, time_to_idle, ttl_jitter, refresh_ahead, stale_while_revalidate, stale_on_error,
        soft_timeout
    } requires [capacity] checks CacheSettings::validate;
}
