//! Keeps a load from storing its value after its key has changed, however long it takes.
//!
//! A loaded value is written with a compare-and-set against what the nodes had before the load.
//! That is enough while the traces of a change last, but tombstones and `clear` markers expire
//! after `keep_removals`, and then the key looks as if nothing had happened. A [`Watch`] therefore
//! collects evidence while the load runs:
//!
//! | evidence | consequence |
//! | --- | --- |
//! | this cache writes the key, or a periodic check finds a trace on the nodes | the value is not stored |
//! | a report that can't be an expiry | it may only replace the very entry that was read |
//! | a report that may be an expiry or concern other keys, or a lost connection | the same, unless the nodes are checked in time |
//!
//! Tags need no watch, because an invalidation's trace lasts ten times the default time to live.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::hash::{BuildHasher, Hash};
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{Instant, Runtime};

use super::layered_cache::Inner;
use crate::cache::Few;
use crate::cache::distributed::{DistributedError, Gap, Put};
use crate::sync::lock;
use crate::time::Timer;

/// Limits on the checks, for a tiny `keep_removals` and for a load that never ends.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECKS: usize = 1_000;

/// The evidence for all keys that are being loaded.
#[derive(Default)]
pub(super) struct Watches(Mutex<Watched>);

#[derive(Default)]
struct Watched {
    evidence: BTreeMap<Id, Evidence>,
    next_number: u64,
}

/// A key's hash, and a unique number. Keys whose hashes collide only cause needless reloads.
type Id = (u64, u64);

/// An invalidation of one key.
#[derive(Clone, Copy)]
pub(super) struct Report {
    /// The index of the source, and the report's sequence number there.
    pub(super) source: usize,
    pub(super) number: u64,
    pub(super) at: Instant,
    pub(super) may_be_expiry: bool,
}

struct Evidence {
    is_changed: bool,
    has_reported_change: bool,
    /// The first report from each source that also reports expiries.
    first_reports: Vec<Report>,
    /// When the first and the last of the reports arrived that no check has cleared up yet.
    doubts: Option<(Instant, Instant)>,
    /// Until then, the checks have followed each other too closely to miss a trace.
    checked_until: Instant,
}

impl Watches {
    /// Records that this cache is writing the key with this hash.
    pub(super) fn change(&self, hash: u64) {
        self.update(hash, |evidence| evidence.is_changed = true);
    }

    pub(super) fn report(&self, hash: u64, report: Report) {
        self.update(hash, |evidence| evidence.report(report));
    }

    /// Records that any key may have changed, according to a report that arrived at `at`.
    pub(super) fn doubt_all(&self, at: Instant) {
        lock(&self.0).evidence.values_mut().for_each(|evidence| evidence.doubt(at));
    }

    fn update(&self, hash: u64, change: impl Fn(&mut Evidence)) {
        for (_, evidence) in lock(&self.0).evidence.range_mut((hash, 0)..=(hash, u64::MAX)) {
            change(evidence);
        }
    }

    fn add(&self, hash: u64, now: Instant) -> Id {
        let evidence = Evidence {
            is_changed: false,
            has_reported_change: false,
            first_reports: Vec::new(),
            doubts: None,
            checked_until: now,
        };
        let mut watched = lock(&self.0);
        let id = (hash, watched.next_number);
        watched.next_number += 1;
        watched.evidence.insert(id, evidence);
        id
    }
}

impl Evidence {
    fn report(&mut self, report: Report) {
        // An entry expires only once, so a second report is a change. Several threads may apply the
        // same report, though.
        match self.first_reports.iter().find(|first| first.source == report.source) {
            Some(first) => self.has_reported_change |= first.number != report.number,
            None if report.may_be_expiry => {
                self.first_reports.push(report);
                self.doubt(report.at);
            }
            None => self.has_reported_change = true,
        }
    }

    fn doubt(&mut self, at: Instant) {
        let (first, last) = self.doubts.unwrap_or((at, at));
        self.doubts = Some((first.min(at), last.max(at)));
    }

    /// Applies a check that was sent at `sent`, and found no trace of a change since `horizon`.
    fn confirm(&mut self, sent: Instant, horizon: Instant) {
        if self.checked_until >= horizon {
            self.checked_until = sent;
        }
        if let Some((first, last)) = self.doubts.filter(|(first, _)| *first >= horizon) {
            self.doubts = (last >= sent).then_some((first.max(sent), last));
        }
    }

    /// Whether the value may be written to an empty key. The write itself detects the changes since
    /// `horizon`.
    fn may_fill(&self, horizon: impl FnOnce() -> Instant) -> bool {
        let is_in_doubt = self.doubts.is_some_and(|(first, _)| first < horizon());
        !(self.is_changed || self.has_reported_change || is_in_doubt)
    }
}

/// Watches the keys of one load, which it identifies by their positions.
pub(super) struct Watch<'a, K, V> {
    cache: &'a Inner<K, V>,
    ids: Few<Id>,
    pub(super) begun: Instant,
}

impl<'a, K: Hash + Eq + Clone + 'static, V: 'static> Watch<'a, K, V> {
    /// Starts to watch `keys`. Call this after reading them from the nodes, and before loading them.
    pub(super) fn new<'k>(
        cache: &'a Inner<K, V>,
        keys: impl ExactSizeIterator<Item = &'k K>,
    ) -> Self {
        let begun = cache.remote.runtime().now();
        let mut watch = Self { cache, ids: Few::with_capacity(keys.len()), begun };
        for key in keys {
            watch.ids.push(cache.watches.add(cache.local.inner.hasher.hash_one(key), begun));
        }
        watch
    }

    /// Runs `load`, and checks the nodes meanwhile. `gaps` has the keys' leases, with their positions.
    pub(super) async fn during<F: Future>(
        &self,
        gaps: &[(usize, &Gap)],
        load: Pin<&mut F>,
    ) -> F::Output {
        let checks = pin!(async {
            self.check_periodically(gaps).await;
            pending().await
        });
        select(load, checks).await.factor_first().0
    }

    async fn check_periodically(&self, gaps: &[(usize, &Gap)]) {
        if gaps.is_empty() {
            return;
        }
        let rt = self.cache.remote.runtime();
        let interval = (self.cache.remote.removal_ttl() / 4).max(MIN_CHECK_INTERVAL);

        // Most loads end before their first check, so they need neither its memory nor a timer.
        for _ in 0..MAX_CHECKS {
            let began = rt.now();
            let mut timer = pin!(Timer::new());
            poll_fn(|cx| timer.as_mut().poll_limit(cx, rt, began, began + interval)).await;
            Box::pin(self.check(gaps)).await;
        }
    }

    async fn check(&self, gaps: &[(usize, &Gap)]) {
        let remote = &self.cache.remote;
        let (places, gaps): (Vec<usize>, Vec<&Gap>) = gaps.iter().copied().unzip();
        let sent = remote.runtime().now();
        let verdicts = remote.are_revoked(&gaps).await;
        self.cache.settle();

        let horizon = self.horizon();
        for (place, is_revoked) in places.into_iter().zip(verdicts) {
            self.with_evidence(place, |evidence| match is_revoked {
                Some(true) => evidence.is_changed = true,
                Some(false) => evidence.confirm(sent, horizon),
                None => {}
            });
        }
    }

    /// Writes loaded values under their leases. Returns a result for each, with its position:
    /// `false` if the key has changed.
    pub(super) async fn put(
        &self,
        operation: &'static str,
        puts: Few<(usize, Put<'_, K, V>)>,
    ) -> Few<(usize, Result<bool, DistributedError>)> {
        let remote = &self.cache.remote;
        self.cache.settle();

        let mut results = Few::with_capacity(puts.len());
        let mut allowed = Few::with_capacity(puts.len());
        let mut fallbacks = Few::with_capacity(puts.len());
        for (place, put) in puts {
            if put.gap.as_ref().is_some_and(|gap| self.may_write(place, gap)) {
                fallbacks.push((place, self.fallback(&put)));
                allowed.push(put);
            } else {
                results.push((place, Ok(false)));
            }
        }
        let written = remote.put(operation, allowed).await;
        self.cache.settle();

        // A replacement also fails if the old entry has merely expired.
        let mut places = Vec::new();
        let mut fills = Few::new();
        for ((place, fallback), written) in fallbacks.into_iter().zip(written) {
            match (written, fallback) {
                (Ok(false), Some((expiry, fill))) if self.has_merely_expired(place, expiry) => {
                    places.push(place);
                    fills.push(fill);
                }
                (written, _) => results.push((place, written)),
            }
        }
        if !fills.is_empty() {
            results.extend(places.into_iter().zip(Box::pin(remote.put(operation, fills)).await));
        }
        results
    }

    /// If `put` replaces an entry that expires, returns when it does, and the write to use then.
    fn fallback<'p>(&self, put: &Put<'p, K, V>) -> Option<(Instant, Put<'p, K, V>)> {
        let gap = put.gap.as_ref()?;
        let expiry = self.begun.saturating_add(self.cache.remote.ttl_left(gap)?);
        Some((expiry, Put { gap: Some(gap.after_expiry()), ..*put }))
    }

    fn may_write(&self, place: usize, gap: &Gap) -> bool {
        let horizon = || self.horizon();
        let may_write = self.with_evidence(place, |evidence| {
            if gap.is_empty() { evidence.may_fill(horizon) } else { !evidence.is_changed }
        });
        may_write == Some(true)
    }

    fn has_merely_expired(&self, place: usize, expiry: Instant) -> bool {
        let horizon = self.horizon();
        let is_unchanged = self.with_evidence(place, |evidence| {
            evidence.may_fill(|| horizon) && evidence.checked_until >= horizon
        });
        expiry <= self.cache.remote.runtime().now() && is_unchanged == Some(true)
    }

    /// The nodes still have the traces of all removals since this time. The other half of
    /// `keep_removals` allows for the delays of reports and requests.
    fn horizon(&self) -> Instant {
        let remote = &self.cache.remote;
        remote.runtime().now().saturating_sub(remote.removal_ttl() / 2)
    }

    fn with_evidence<T>(&self, place: usize, f: impl FnOnce(&mut Evidence) -> T) -> Option<T> {
        lock(&self.cache.watches.0).evidence.get_mut(&self.ids[place]).map(f)
    }
}

impl<K, V> Drop for Watch<'_, K, V> {
    fn drop(&mut self) {
        let mut watched = lock(&self.cache.watches.0);
        for id in &self.ids {
            watched.evidence.remove(id);
        }
    }
}
