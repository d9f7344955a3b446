//! How long a tombstone lasts.
//!
//! A replica that has missed a removal keeps the old value. Once the process that would replay the
//! removal is gone, only the other replicas' tombstones hide that value, so they must outlive it.
//!
//! A process that only removes keys can't know how long their values live, so a removal first reads
//! its key. The result lengthens only that key's tombstone, so one value without a TTL doesn't make
//! all tombstones permanent.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::{FuturesUnordered, StreamExt};
use mtaio_runtime::{Ambient, Runtime};

use super::replicas::Replicas;
use super::settings::KEEP_REMOVALS;
use super::write::Change;
use crate::cache::Few;
use crate::cache::codec::{Envelope, Expiry, Kind, Version};
use crate::config::MAX_DURATION;
use crate::time::timeout;

/// The longest time to live that this process has configured, written or read.
pub(super) struct LongestTtl {
    /// The longest that is finite.
    seconds: AtomicU64,
    /// Whether a value never expires.
    is_unlimited: AtomicBool,
}

impl LongestTtl {
    pub(super) fn new(default: Option<Duration>) -> Self {
        let longest = Self { seconds: AtomicU64::new(0), is_unlimited: AtomicBool::new(false) };
        longest.observe(default);
        longest
    }

    #[inline]
    pub(super) fn observe(&self, ttl: Option<Duration>) {
        let Some(ttl) = ttl.filter(|ttl| *ttl <= MAX_DURATION) else {
            // Even storing the same value would make all threads contend for its cache line.
            if !self.is_unlimited.load(Ordering::Relaxed) {
                self.is_unlimited.store(true, Ordering::Relaxed);
            }
            return;
        };

        let seconds = ttl.as_secs() + 1;
        if seconds > self.seconds.load(Ordering::Relaxed) {
            self.seconds.fetch_max(seconds, Ordering::Relaxed);
        }
    }

    pub(super) fn get(&self) -> Duration {
        if self.is_unlimited.load(Ordering::Relaxed) { Duration::MAX } else { self.finite() }
    }

    fn finite(&self) -> Duration {
        Duration::from_secs(self.seconds.load(Ordering::Relaxed))
    }
}

/// Removals that wait for their read. If the caller is dropped, all of their nodes miss them.
struct Waiting<'a> {
    replicas: &'a Arc<Replicas>,
    removals: Few<Change>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.removals.iter().for_each(|removal| self.replicas.record_unsent(removal));
    }
}

impl Replicas {
    /// How long a tombstone lasts if nothing is known about its key.
    pub(super) fn tombstone_ttl(&self) -> Duration {
        let least = self.settings.removal_ttl();
        if self.settings.replication == 1 {
            return least;
        }

        // No tombstone can outlive a value that never expires, so for those, the user's choice holds.
        let longest = match self.settings.keep_removals {
            Some(_) => self.longest_ttl.finite(),
            None => self.longest_ttl.get(),
        };
        longest.saturating_add(least.min(KEEP_REMOVALS)).clamp(least, MAX_DURATION)
    }

    /// How long a tombstone lasts that replaces these entries of its key.
    pub(super) fn ttl_to_replace(&self, entries: impl IntoIterator<Item = Envelope>) -> Duration {
        if !self.follows_old_ttls() {
            return self.tombstone_ttl();
        }

        let now = self.rt.wall_clock();
        let needed = entries.into_iter().map(|Envelope { kind, version, expires, .. }| {
            if kind == Kind::Removed {
                return expires.left(now);
            }
            // Counting from the write allows for a writer whose clock is behind.
            let written = UNIX_EPOCH + Duration::from_nanos(version.nanos);
            Some(expires.left(written.min(now))?.saturating_add(KEEP_REMOVALS))
        });
        let needed = needed.map(|ttl| ttl.unwrap_or(Duration::MAX));
        needed.fold(self.tombstone_ttl(), Duration::max).min(MAX_DURATION)
    }

    /// Encodes a tombstone whose lifetime starts now.
    pub(super) fn tombstone(&self, key: &[u8], version: Version, ttl: Duration) -> Vec<u8> {
        let expires = Expiry::after(self.rt.wall_clock(), Some(ttl));
        let schema = self.settings.schema;
        Envelope { kind: Kind::Removed, schema, version, expires }.seal_bytes(key, &[])
    }

    /// Whether `change` is a removal that must read its key first. A conditional one already has.
    pub(super) fn needs_old_ttl(&self, change: &Change) -> bool {
        let Change { key, bytes, ticket: Some(_), had: None, .. } = change else { return false };
        self.follows_old_ttls()
            && self.open(key, bytes).is_some_and(|opened| opened.envelope.kind == Kind::Removed)
    }

    const fn follows_old_ttls(&self) -> bool {
        self.settings.replication > 1 && self.settings.keep_removals.is_none()
    }

    /// Reads the keys of `removals`, and makes their tombstones outlive whatever it finds.
    pub(super) async fn outlive_old_values(self: &Arc<Self>, removals: Few<Change>) -> Few<Change> {
        let mut waiting = Waiting { replicas: self, removals };
        let mut entries = vec![Vec::new(); waiting.removals.len()];

        // The other half of the caller's time is for the write.
        let deadline = Ambient::current().deadline();
        let limit = deadline.map(|end| end.saturating_duration_since(self.rt.now()) / 2);
        _ = timeout(&self.rt, limit, self.read_entries(&waiting.removals, &mut entries)).await;

        for (removal, entries) in waiting.removals.iter_mut().zip(entries) {
            // The tombstone also replaces the writes during the read, so it must be newer than those.
            let now = self.rt.wall_clock();
            entries.iter().for_each(|entry| self.clock.observe(entry.version, now));
            let ttl = self.ttl_to_replace(entries);
            removal.bytes = self.tombstone(&removal.key, self.next_version(now), ttl);
            removal.ttl = Some(ttl);
        }
        mem::take(&mut waiting.removals)
    }

    /// Collects the entries that a quorum has under each removal's key. Like the write, it asks all
    /// replicas concurrently, so that a silent one delays nothing.
    async fn read_entries(&self, removals: &[Change], entries: &mut [Vec<Envelope>]) {
        let mut wanted = self.by_node(removals.iter().map(|removal| &*removal.key), usize::MAX);
        wanted.retain(|(node, _)| !self.members[*node].is_unreachable());
        let requests = wanted.into_iter().map(|(node, places)| async move {
            let keys: Vec<&[u8]> = places.iter().map(|place| &*removals[*place].key).collect();
            (node, places, self.fetch(node, &keys).await)
        });
        let mut requests: FuturesUnordered<_> = requests.collect();

        let mut replies = vec![0; removals.len()];
        while replies.iter().any(|count| *count < self.settings.quorum()) {
            let Some((node, places, held)) = requests.next().await else { return };
            let held = held.inspect_err(|failure| self.warn_of_node(node, failure));
            for (place, held) in places.into_iter().zip(held.into_iter().flatten()) {
                let opened = held.and_then(|held| self.open(&removals[place].key, &held));
                entries[place].extend(opened.map(|opened| opened.envelope));
                replies[place] += 1;
            }
        }
    }
}
