//! Keeps stale values when a node reports their expiry as a change, as Redis does.
//!
//! An invalidation doesn't say what happened to its key. One that arrives before the value was due
//! to expire removes the near entry. A later one makes the entry a *suspect*, which is not served
//! until the nodes have been checked for traces of a real change.
//!
//! Those traces last only `keep_removals`, and the key may not be read again that soon. So a task
//! checks suspects as they appear. A failed load checks its own keys, rather than wait for the task.

use std::collections::HashSet;
use std::future::poll_fn;
use std::hash::Hash;
use std::mem;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use mtaio_runtime::{Ambient, Instant, Runtime, RuntimeExt, Task};

use super::layered_cache::Inner;
use super::near::{Near, Stored};
use crate::cache::distributed::Suspect;
use crate::cache::local::expiry::Lifetime;
use crate::cache::local::listener::RemovalCause;
use crate::cache::local::shard::Entries;
use crate::sync::{KeyedState, lock};

/// How early an expiry may seem to be, because the clocks of writers and nodes differ from ours.
/// The tolerance is also limited to a tenth of the value's time to live.
const MAX_SKEW: Duration = Duration::from_secs(5);

/// How often a suspect is checked in a row, if more invalidations arrive during each check.
const MAX_CHECKS: usize = 3;

/// The keys that are waiting to be checked.
pub(super) struct Suspects<K> {
    keys: Mutex<HashSet<K, KeyedState>>,
    waker: AtomicWaker,
}

impl<K> Suspects<K> {
    pub(super) fn new(hasher: KeyedState) -> Self {
        Self { keys: Mutex::new(HashSet::with_hasher(hasher)), waker: AtomicWaker::new() }
    }
}

impl<K: Hash + Eq + Clone + 'static, V: 'static> Inner<K, V> {
    /// Whether reports of expiries can remove values that would otherwise be served stale.
    pub(super) fn has_suspects(&self) -> bool {
        self.serves_stale() && self.invalidations.iter().any(|source| source.may_report_expiry)
    }

    /// Applies an invalidation of `key` that arrived at `at`.
    pub(super) fn suspect_or_remove(&self, key: K, at: Instant) {
        let (shard, hash) = self.local.locate(&key);
        let is_suspect = self.local.edit(shard, |entries, now| {
            entries.void_flights(hash, &key);
            let Some(slot) = entries.find(hash, &key) else { return false };
            let is_suspect = self.has_suspects() && may_have_expired(&entries.item(slot).1, at);
            if is_suspect {
                suspect(entries, slot, at);
            } else {
                entries.remove(slot, entries.cause(slot, now, RemovalCause::Removed));
            }
            is_suspect
        });
        if is_suspect {
            self.enqueue(key);
        }
    }

    /// Applies more invalidations than the buffer could hold, as when a batch of values expires.
    /// The first one arrived at `at`.
    pub(super) fn suspect_or_remove_all(&self, at: Instant) {
        self.local.retain(|_, near| may_have_expired(near, at));
        self.suspect_where(at, |near| may_have_expired(near, at));
    }

    /// Applies a change to the `clear` marker. A node reports only the keys that a `clear` removes,
    /// which leaves out those that had already expired.
    pub(super) fn suspect_all_expired(&self, at: Instant) {
        if self.has_suspects() {
            self.suspect_where(at, |near| {
                near.stored.as_ref().is_some_and(|it| it.expires_at <= at)
            });
        }
    }

    fn suspect_where(&self, at: Instant, is_affected: impl Fn(&Near<V>) -> bool) {
        let mut keys = Vec::new();
        for shard in 0..self.local.inner.shards.len() {
            self.local.edit(shard, |entries, _| {
                for slot in entries.slots() {
                    let (key, near) = entries.item(slot);
                    if is_affected(near) {
                        keys.push(key.clone());
                        suspect(entries, slot, at);
                    }
                }
            });
        }
        keys.into_iter().for_each(|key| self.enqueue(key));
    }

    fn enqueue(&self, key: K) {
        let mut keys = lock(&self.suspects.keys);
        // A suspect that doesn't fit is checked when it is needed.
        if (keys.len() as u64) < self.local.capacity() {
            keys.insert(key);
        }
        drop(keys);
        self.suspects.waker.wake();
    }
}

impl<K, V> Inner<K, V>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Caches values that this process has just loaded and stored, by reading them from the nodes.
    ///
    /// On Redis, a load can cause an invalidation of its own key: its read finds the old value
    /// expired, or its write replaces a tombstone. The value would then be missing in an outage.
    pub(super) async fn read_back(&self, mut keys: Vec<K>) {
        // That invalidation may arrive as late as during the first read.
        for _ in 0..2 {
            if keys.is_empty() {
                return;
            }
            for key in &keys {
                self.local.invalidate(key);
            }
            let leases: Vec<_> = keys.iter().map(|key| self.local.lease(key)).collect();
            let epoch = self.epoch();
            let fetched = self.remote.fetch_many(&keys).await;
            let Ok(fetched) = fetched.inspect_err(|error| self.remote.warn(error)) else { return };
            self.settle();

            let mut results = leases.into_iter().zip(fetched);
            keys.retain(|_| match results.next() {
                Some((lease, Ok(Ok(mut hit)))) => !lease.fill(self.near_of(&mut hit, epoch)),
                Some((_, Err(unread))) => {
                    self.remote.warn(&unread.into());
                    false
                }
                _ => false,
            });
        }
    }

    /// Starts the task that checks suspects, if there can be any.
    pub(super) fn watch_expiries(self: &Arc<Self>) -> Option<Task<()>> {
        if !self.has_suspects() {
            return None;
        }
        let cache = Arc::clone(self);
        let rt = self.remote.runtime().clone();
        let watch = async move {
            loop {
                poll_fn(|cx| cache.poll_work(cx)).await;
                cache.settle();
                let empty = HashSet::with_hasher(cache.local.inner.hasher.clone());
                let keys = mem::replace(&mut *lock(&cache.suspects.keys), empty);
                let keys: Vec<K> = keys.into_iter().collect();
                for keys in keys.chunks(cache.remote.max_concurrency()) {
                    cache.check_suspects(keys).await;
                }
                rt.yield_now().await;
            }
        };
        Some(Ambient::empty().enter(|| self.remote.runtime().spawn_named("cache expiry", watch)))
    }

    fn poll_work(&self, cx: &Context<'_>) -> Poll<()> {
        self.suspects.waker.register(cx.waker());
        let mut has_work = !lock(&self.suspects.keys).is_empty();
        for invalidations in &self.invalidations {
            invalidations.mailbox.waker.register(cx.waker());
            has_work |= invalidations.mailbox.is_unsettled();
        }
        if has_work { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Checks the suspects among `keys`. Each becomes an ordinary stale value or is removed,
    /// unless its nodes can't be read.
    pub(super) async fn check_suspects(&self, keys: &[K]) {
        self.settle();
        for _ in 0..MAX_CHECKS {
            let suspects = keys.iter().filter_map(|key| {
                Some((key, self.with_entry(key, |near| near.is_suspect().then(|| near.clone()))??))
            });
            let suspects: Vec<_> = suspects.collect();
            if suspects.is_empty() {
                return;
            }

            let verdicts = self.have_merely_expired(&suspects).await;
            for ((key, checked), verdict) in suspects.iter().zip(&verdicts) {
                if let Some(has_merely_expired) = verdict {
                    self.resolve(key, checked, *has_merely_expired);
                }
            }
            if verdicts.contains(&None) {
                return;
            }
        }
    }

    /// Returns for each entry whether the nodes prove that it merely expired, or `None` if they
    /// could not be read.
    pub(super) async fn have_merely_expired(&self, entries: &[(&K, Near<V>)]) -> Vec<Option<bool>> {
        let suspects = entries.iter().map(|(key, near)| {
            let seen = near.stored.as_ref().map_or(0, |stored| stored.timestamp);
            Suspect { key: *key, value: near.value.as_ref(), seen }
        });
        let suspects: Vec<_> = suspects.collect();
        let verdicts = self.remote.are_unchanged(&suspects).await;
        let verdicts = verdicts.inspect_err(|error| self.remote.warn(error));
        let verdicts = verdicts.unwrap_or_else(|_| vec![None; entries.len()]);
        self.settle();

        let is_in_time = |stored: &Stored| {
            // After a lost connection, any change since the value was seen may have gone unreported.
            let reported = stored.suspect_since.filter(|_| stored.epoch == self.epoch());
            // The other half allows for the delay of the invalidation.
            let end = reported.unwrap_or(stored.seen_at) + self.remote.removal_ttl() / 2;
            self.remote.runtime().now() < end
        };
        let verdicts = verdicts.into_iter().zip(entries).map(|(is_unchanged, (_, near))| {
            Some(is_unchanged? && near.stored.as_deref().is_some_and(is_in_time))
        });
        verdicts.collect()
    }

    /// Applies the result of a check, unless the entry has changed since it was `checked`.
    fn resolve(&self, key: &K, checked: &Near<V>, has_merely_expired: bool) {
        let (shard, hash) = self.local.locate(key);
        self.local.edit(shard, |entries, _| {
            let Some(slot) = entries.find(hash, key) else { return };
            match &mut entries.item_mut(slot).1.stored {
                stored if *stored != checked.stored => {}
                Some(stored) if has_merely_expired => stored.suspect_since = None,
                _ => entries.remove(slot, RemovalCause::Expired),
            }
        });
    }
}

fn may_have_expired<V>(near: &Near<V>, at: Instant) -> bool {
    near.stored.as_ref().is_some_and(|it| at + MAX_SKEW.min(it.ttl / 10) >= it.expires_at)
}

/// Expires an entry, and withholds it because of an invalidation that arrived at `at`.
fn suspect<K, V>(entries: &mut Entries<K, Near<V>>, slot: u32, at: Instant) {
    let near = entries.item_mut(slot).1;
    near.until = Some(Instant::ZERO);
    if let Some(stored) = &mut near.stored {
        stored.suspect_since.get_or_insert(at);
        stored.invalidations = stored.invalidations.wrapping_add(1);
        stored.expires_at = stored.expires_at.min(at);
    }
    if entries.expiry.deadline(slot) > at {
        entries.set_lifetime(slot, &Lifetime { deadline: at, refresh: at, used: at });
    }
}
