use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};
use std::time::Duration;

use super::caller::Caller;
use crate::cache::local::ttl_cache::TtlCache;
use crate::macros::debug_shows;
use crate::sync::KeyedState;

impl<K: Hash + Eq + Clone, V, S: BuildHasher> TtlCache<K, V, S> {
    /// Returns a lease: the right to cache a value of `key`, unless `key` is changed first.
    ///
    /// Take one before you access the origin other than through [`get_or_load`](Self::get_or_load), for example to load
    /// many values with one request. Any later change to `key` revokes the lease: an insertion, a removal, a
    /// [`clear`](Self::clear), an [invalidation](Self::invalidate_on), a load or another lease. A lease never blocks
    /// other callers.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::TtlCache;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # async fn prices(_: [&str; 2]) -> [u32; 2] { [30, 45] }
    /// let cache = TtlCache::<String, u32>::builder(100).build(&rt)?;
    /// let names = ["tea", "coffee"];
    ///
    /// let leases = names.map(|name| cache.lease(name));
    /// let prices = prices(names);
    /// cache.remove("tea"); // Its price has changed.
    /// for (lease, price) in leases.into_iter().zip(prices.await) {
    ///     lease.fill(price);
    /// }
    /// assert_eq!((cache.get("tea"), cache.get("coffee")), (None, Some(45)));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    pub fn lease<Q>(&self, key: &Q) -> Lease<'_, K, V, S>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        Lease { cache: self, caller: self.join(key), key: key.to_owned() }
    }
}

/// The right to cache a value as long as its key doesn't change. Returned by [`TtlCache::lease`].
///
/// Dropping the lease releases it.
#[must_use = "a lease has no effect until `fill`"]
pub struct Lease<'a, K, V, S = KeyedState> {
    cache: &'a TtlCache<K, V, S>,
    caller: Caller<K, V>,
    key: K,
}

impl<K: Hash + Eq + Clone, V, S: BuildHasher> Lease<'_, K, V, S> {
    /// Inserts `value` with the default time to live, unless the key has changed. Returns whether it was inserted. If
    /// it was, the results of in-flight loads of the key are not cached.
    ///
    /// If you have written `value` to its origin and this returns false, [remove](TtlCache::invalidate) the
    /// key: the cached value may be older.
    pub fn fill(self, value: V) -> bool {
        let ttl = self.cache.ttl_of(&self.key, &value);
        self.cache.insert_for(Some(&self.caller.member.flight), self.key, value, ttl)
    }

    /// Inserts the value like [`fill`](Self::fill), but with the given time to live; with `None`, the entry never
    /// expires.
    pub fn fill_with_ttl(self, value: V, ttl: impl Into<Option<Duration>>) -> bool {
        let Self { cache, caller, key } = self;
        cache.insert_for(Some(&caller.member.flight), key, value, Some(ttl.into()))
    }
}

impl<K, V, S> Lease<'_, K, V, S> {
    /// Returns the key.
    pub const fn key(&self) -> &K {
        &self.key
    }

    /// Returns whether the key is unchanged, so that [`fill`](Self::fill) would insert a value.
    pub fn is_valid(&self) -> bool {
        self.caller.member.flight.is_listed()
    }
}

debug_shows! { [K, V, S] Lease['_, K, V, S] { is_valid: is_valid() } }
