//! Resolves the keys that the near cache lacks, in four phases:
//!
//! ```text
//! 1. fetch       the nodes have a value, or a record that there is none --> cache and return
//!                they are down, but the near value is within `until` -----> cache and return
//!                the origin is in backoff, and a stale value is allowed --> return, don't cache
//!                otherwise, the key is `Missing`
//! 2. load        the origin fails ----------------------------------------> return the error
//!                otherwise, the key is `Loaded`
//! 3. write back  `Stored` ------------------------------------------------> cache and return
//!                `Superseded` --------------------------------------------> return, don't cache
//!                `NotStored` ---------------------------------------------> cache up to `until`
//!                `Occupied` ----------------------------------------------> cache while theirs lives
//! 4. read back   a stored value whose own load may have invalidated it is cached from the nodes
//! ```

use std::any::type_name;
use std::cell::LazyCell;
use std::hash::Hash;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime};

use super::error::LayeredError;
use super::layered_cache::{AtEnd, Inner};
use super::near::Near;
use super::watch::Watch;
use crate::cache::Few;
use crate::cache::codec::Kind;
use crate::cache::distributed::{Fetched, Gap, Put, Recheck, Substitute, Undecodable, Unread};
use crate::cache::local::loading::lease::Lease;
use crate::cache::local::loading::load_many::by_key;
use crate::log;
use crate::sync::{KeyedState, lock};

/// The keys that are done, with their near entries.
type Resolved<K, V> = Few<(K, Near<V>)>;

/// A key that has to be loaded from the origin.
struct Missing<'a, K, V> {
    key: K,
    miss: Miss,
    read_back: ReadBack<'a, K, V>,
}

/// Why a key is missing.
enum Miss {
    /// The nodes don't have it. The lease allows writing the loaded value back.
    NotFound(Gap),
    /// The nodes have a value that can't be decoded. It stays, since another release may read it.
    Undecodable(Undecodable),
    /// The nodes could not be read, so the loaded value can't be written back safely.
    Unreachable,
}

/// A key whose load has succeeded.
struct Loaded<'a, K, V> {
    key: K,
    value: Option<V>,
    write_back: WriteBack,
    read_back: ReadBack<'a, K, V>,
}

/// How far a loaded value has come on its way to the nodes.
enum WriteBack {
    /// It hasn't been tried yet.
    Due(Miss),
    /// The nodes have it, and will report changes to it.
    Stored,
    /// The key changed during the load, so the value may already be outdated.
    Superseded,
    /// The write failed or was skipped, so the nodes won't report changes to it.
    NotStored,
    /// The nodes still have the value that can't be decoded, and will report changes to it.
    Occupied { expires_at: Instant },
}

/// Whether a value is [read back](Inner::read_back) once it is stored.
enum ReadBack<'a, K, V> {
    /// The cache serves no stale values, or its nodes report no expiries.
    Never,
    /// The write replaces an entry, which the nodes will report.
    Always,
    /// The lease shares the key's flight, so any invalidation since the fetch began revokes it.
    IfRevoked(Lease<'a, K, Near<V>>),
}

impl<K, V> Inner<K, V>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Reads keys from the nodes, and loads those that are missing there.
    pub(super) async fn fill<F, Fut, L, E>(
        &self,
        keys: Few<K>,
        load: F,
        removes_stale: fn(&E) -> bool,
    ) -> Result<Resolved<K, V>, LayeredError<E>>
    where
        F: FnOnce(Few<K>) -> Fut,
        Fut: Future<Output = Result<L, E>>,
        L: IntoIterator<Item = (K, V)>,
    {
        let epoch = self.epoch();
        let (mut resolved, missing) = self.fetch(keys, epoch).await;
        if missing.is_empty() {
            return Ok(resolved);
        }

        let count = missing.len() as u64;
        let failure_guard = AtEnd(|| lock(&self.counts).load_failures += count);
        let watch = Watch::new(self, missing.iter().map(|one| &one.key));
        let pairs = watch.during(&gaps_of(&missing), pin!(load(keys_of(&missing)))).await;
        let mut loaded = match pairs.map(Few::from_iter) {
            Ok(pairs) => with_values(missing, pairs, &self.local.inner.hasher),
            Err(error) => {
                if removes_stale(&error) {
                    missing.iter().for_each(|one| self.local.remove_stale(&one.key));
                }
                missing.iter().for_each(|one| self.local.pause_reloads(&one.key));
                self.settle();
                if !gaps_of(&missing).is_empty() {
                    Box::pin(self.check_suspects(&keys_of(&missing))).await;
                }
                self.warn_if_stale(&missing, type_name::<E>());
                return Err(LayeredError::Failed(Arc::new(error)));
            }
        };
        mem::forget(failure_guard);
        lock(&self.counts).loads += count;

        let sent = self.write_back(&mut loaded, &watch).await;

        let uncached = self.resolve_loaded(loaded, &mut resolved, epoch, watch.begun, sent);
        if !uncached.is_empty() {
            Box::pin(self.read_back(uncached)).await;
        }
        Ok(resolved)
    }

    /// Warns if a stale value is about to replace the origin's error, whose type is `kind`.
    fn warn_if_stale(&self, missing: &[Missing<'_, K, V>], kind: &str) {
        let may_warn = log::wants_warnings() && self.settings.stale_on_error.is_some();
        if may_warn && missing.iter().any(|one| self.local.has_stale(&one.key)) {
            self.local.inner.log.stale_served(self.remote.runtime(), kind);
        }
    }

    async fn fetch(&self, keys: Few<K>, epoch: u64) -> (Resolved<K, V>, Few<Missing<'_, K, V>>) {
        let has_suspects = self.has_suspects();
        let lease = |key| has_suspects.then(|| self.local.lease::<K>(key));
        let leases: Few<_> = keys.iter().map(lease).collect();
        let replies = self.remote.fetch_many(&keys).await;
        self.settle();
        // If a key can't be encoded, no key gets a reply.
        let mut replies =
            replies.inspect_err(|error| self.remote.warn(error)).into_iter().flatten();

        let mut resolved = Few::with_capacity(keys.len());
        let mut missing = Few::new();
        for (key, lease) in keys.into_iter().zip(leases) {
            let near = self.lookup(&key, replies.next(), epoch);
            match near.or_else(|miss| self.stale_during_backoff(&key).ok_or(miss)) {
                Ok(near) => resolved.push((key, near)),
                Err(miss) => {
                    let read_back = match (lease, &miss) {
                        (None, _) => ReadBack::Never,
                        (_, Miss::NotFound(gap)) if gap.is_invalidated() => ReadBack::Always,
                        (Some(lease), _) => ReadBack::IfRevoked(lease),
                    };
                    missing.push(Missing { key, miss, read_back });
                }
            }
        }
        (resolved, missing)
    }

    /// Interprets the nodes' reply for `key`, if there is one.
    fn lookup(
        &self,
        key: &K,
        reply: Option<Result<Fetched<V>, Unread>>,
        epoch: u64,
    ) -> Result<Near<V>, Miss> {
        let miss = match reply {
            Some(Ok(fetched)) => {
                return self.near_entry(key, fetched, epoch).map_err(Miss::NotFound);
            }
            Some(Err(Unread::Undecodable(shared, _))) => {
                self.remote.warn_of_undecodable_value();
                Miss::Undecodable(shared)
            }
            Some(Err(Unread::Failed(error))) => {
                self.remote.warn(&error.into());
                Miss::Unreachable
            }
            None => Miss::Unreachable,
        };
        self.near_during_outage(key, epoch).ok_or(miss)
    }

    /// Returns the expired near value of `key`, if reloads are backing off and `stale_on_error` allows serving it.
    fn stale_during_backoff(&self, key: &K) -> Option<Near<V>> {
        let found = self.local.find(key, false)?;
        if !found.replaces_error || !self.local.is_paused(key) {
            return None;
        }
        let near = self.local.serve(found.old).value;
        Some(self.skip_cache_if_no_ttl(key, Near { ttl: Duration::ZERO, ..near }))
    }

    /// Ends each write-back that is due, and returns when the writes were sent.
    async fn write_back(
        &self,
        loaded: &mut [Loaded<'_, K, V>],
        watch: &Watch<'_, K, V>,
    ) -> Instant {
        let mut puts = Few::new();
        let mut substitutes = Vec::new();
        for (place, Loaded { key, value, write_back, .. }) in loaded.iter_mut().enumerate() {
            match mem::replace(write_back, WriteBack::NotStored) {
                WriteBack::Due(Miss::NotFound(gap)) => {
                    puts.extend(self.put_of(key, value.as_ref(), gap).map(|put| (place, put)));
                }
                WriteBack::Due(Miss::Undecodable(shared)) if !self.ttl_of(value).is_zero() => {
                    substitutes.push((place, Substitute { key, value: value.as_ref(), shared }));
                }
                _ => {}
            }
        }

        let sent = self.remote.runtime().now();
        let written = watch.put("fill", puts).await;
        let stored = written.into_iter().map(|(place, written)| {
            match written.inspect_err(|error| self.remote.warn(error)) {
                Ok(true) => (place, WriteBack::Stored),
                Ok(false) => (place, WriteBack::Superseded),
                Err(_) => (place, WriteBack::NotStored),
            }
        });
        let mut results: Few<_> = stored.collect();
        if !substitutes.is_empty() {
            let rechecks = Box::pin(self.remote.recheck(substitutes)).await;
            results.extend(rechecks.into_iter().map(|(place, recheck)| match recheck {
                Recheck::Unchanged { expires_at } => (place, WriteBack::Occupied { expires_at }),
                Recheck::Changed => (place, WriteBack::Superseded),
                Recheck::Unreachable => (place, WriteBack::NotStored),
            }));
        }
        self.settle();

        for (place, result) in results {
            loaded[place].write_back = result;
        }
        sent
    }

    /// Adds a near entry for each key, and returns the keys to read back. The fetch began in `epoch`,
    /// the load at `begun`, and the write at `sent`.
    fn resolve_loaded(
        &self,
        loaded: Few<Loaded<'_, K, V>>,
        resolved: &mut Resolved<K, V>,
        epoch: u64,
        begun: Instant,
        sent: Instant,
    ) -> Vec<K> {
        let mut uncached = Vec::new();
        for Loaded { key, value, write_back, read_back } in loaded {
            let (ttl, until) = self.lifetime_of(&value, &write_back, begun);
            if ttl.is_zero() && value.is_some() {
                lock(&self.counts).unkept += 1;
            }
            let stored = match (write_back, &value) {
                (WriteBack::Stored, Some(_)) => self.written(self.remote.default_ttl(), sent),
                (WriteBack::Stored, None) => self.written(self.settings.absent_ttl, sent),
                _ => None,
            };
            let near = self.skip_cache_if_no_ttl(&key, Near { value, ttl, epoch, until, stored });

            let is_invalidated = match read_back {
                ReadBack::Never => false,
                ReadBack::Always => true,
                ReadBack::IfRevoked(lease) => !lease.is_valid(),
            };
            if is_invalidated && near.stored.is_some() {
                uncached.push(key.clone());
            }
            resolved.push((key, near));
        }
        uncached
    }

    /// Returns the write that stores a loaded value, or `None` for an absence that isn't cached.
    fn put_of<'a>(&self, key: &'a K, value: Option<&'a V>, gap: Gap) -> Option<Put<'a, K, V>> {
        let put = match value {
            Some(value) => Put::value(key, value, self.remote.default_ttl()),
            None => Put::nothing(key, Kind::Absent, self.settings.absent_ttl?),
        };
        Some(Put { gap: Some(gap), ..put })
    }

    /// Returns the `ttl` and `until` of the near entry for a value whose load started at `begun`.
    fn lifetime_of(
        &self,
        value: &Option<V>,
        write_back: &WriteBack,
        begun: Instant,
    ) -> (Duration, Option<Instant>) {
        let ttl = self.ttl_of(value);
        let now = LazyCell::new(|| self.remote.runtime().now());
        let until = begun + self.settings.keep_near_while_unreachable.unwrap_or_default();
        let unreported = || until.saturating_duration_since(*now);

        match *write_back {
            WriteBack::Stored => (self.remote.default_ttl().map_or(ttl, |max| max.min(ttl)), None),
            WriteBack::Superseded => (Duration::ZERO, None),
            WriteBack::Due(_) | WriteBack::NotStored => (ttl.min(unreported()), Some(until)),
            WriteBack::Occupied { expires_at } => {
                let reported = ttl.min(expires_at.saturating_duration_since(*now));
                // `keep_near_while_unreachable` may allow more, as for any value that isn't stored.
                if reported > unreported() {
                    (reported, None)
                } else {
                    (ttl.min(unreported()), Some(until))
                }
            }
        }
    }
}

fn keys_of<K: Clone, V>(missing: &[Missing<'_, K, V>]) -> Few<K> {
    missing.iter().map(|one| one.key.clone()).collect()
}

/// Returns the leases to write back, with their keys' positions in the [`Watch`].
fn gaps_of<'m, K, V>(missing: &'m [Missing<'_, K, V>]) -> Few<(usize, &'m Gap)> {
    let gaps = missing.iter().enumerate().filter_map(|(place, one)| match &one.miss {
        Miss::NotFound(gap) => Some((place, gap)),
        Miss::Undecodable(_) | Miss::Unreachable => None,
    });
    gaps.collect()
}

/// Matches the keys with the loaded `pairs`. Only those that are out of order need a map.
fn with_values<'a, K: Hash + Eq, V>(
    missing: Few<Missing<'a, K, V>>,
    pairs: Few<(K, V)>,
    hasher: &KeyedState,
) -> Few<Loaded<'a, K, V>> {
    let mut pairs = pairs.into_iter().peekable();
    let mut loaded = Few::from_iter(missing.into_iter().map(|Missing { key, miss, read_back }| {
        let value = pairs.next_if(|(next, _)| *next == key).map(|(_, value)| value);
        Loaded { key, value, write_back: WriteBack::Due(miss), read_back }
    }));

    let mut rest = by_key(pairs, hasher.clone());
    for one in loaded.iter_mut().filter(|one| one.value.is_none()) {
        one.value = rest.remove(&one.key);
    }
    loaded
}
