use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::client::Client;
use super::eviction::{EvictionStatus, report_eviction};
use super::store::{LeaseReply, LeaseWarning};
use crate::cache::NodeError;
use crate::monitor::{Collection, Problem, Severity, Stats};

/// Statistics of a [`Lease`](super::Lease) in this instance.
///
/// [`Registry::watch`](crate::monitor::Registry::watch) exports them as metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseStats {
    /// Whether this instance holds the lease.
    pub is_held: bool,
    /// How many times it has acquired the lease.
    pub taken: u64,
    /// How many times it has lost the lease and cancelled its work.
    pub lost: u64,
    /// `false` if the last call to the server failed or was rejected.
    pub is_reachable: bool,
    /// Whether a Redis server may evict the lease when it runs out of memory. Set `maxmemory-policy` to `noeviction`.
    pub may_be_evicted: bool,
    /// Whether a Redis server hides its eviction policy, usually because the user may not run `INFO`.
    pub is_eviction_unknown: bool,
    /// What `may_be_evicted` was after the first check.
    was_evictable_at_first: bool,
}

#[derive(Default)]
pub(super) struct Counts {
    taken: AtomicU64,
    ended: AtomicU64,
    lost: AtomicU64,
    /// Whether the last call to the server failed.
    is_failing: AtomicBool,
    /// Holder names whose calls failed, at most one per concurrent call. The server may have granted the lease to one of
    /// them, so later requests reuse these names.
    pub(super) unconfirmed: Mutex<Vec<String>>,
}

impl Counts {
    pub(super) fn begin(&self) {
        self.taken.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn lose(&self) {
        self.lost.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.ended.fetch_add(1, Ordering::Relaxed);
    }

    /// Records whether a call succeeded, and logs the first error of an outage.
    pub(super) fn record(&self, client: &Client, reply: &Result<LeaseReply, NodeError>) {
        let was_failing = self.is_failing.swap(reply.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (reply, was_failing) {
            client.warn(LeaseWarning::Unavailable(error));
        }
    }

    pub(super) fn stats(&self, eviction: EvictionStatus) -> LeaseStats {
        let ended = self.ended.load(Ordering::Relaxed);
        let taken = self.taken.load(Ordering::Relaxed);
        LeaseStats {
            is_held: taken > ended,
            taken,
            lost: self.lost.load(Ordering::Relaxed),
            is_reachable: !self.is_failing.load(Ordering::Relaxed),
            may_be_evicted: eviction.may_be_evicted,
            is_eviction_unknown: eviction.is_unknown,
            was_evictable_at_first: eviction.was_evictable_at_first,
        }
    }
}

impl Stats for LeaseStats {
    fn tell(&self, metrics: &mut Collection) {
        let is_held = u8::from(self.is_held).into();
        metrics.gauge("mtaio_lease_held", "1 if this instance has the lease.", &[], is_held);
        metrics.counter("mtaio_lease_taken_total", "Leases taken.", &[], self.taken);
        metrics.counter("mtaio_lease_lost_total", "Leases lost.", &[], self.lost);
        let is_reachable = u8::from(self.is_reachable).into();
        metrics.gauge("mtaio_lease_reachable", "1 if the server replies.", &[], is_reachable);
        if !self.is_reachable {
            metrics.problem(Problem::new(Severity::Critical, "can't use its server"));
        }
        metrics.problem(Problem::counted(Severity::Warning, "loses its lease", self.lost));
        let eviction = EvictionStatus {
            may_be_evicted: self.may_be_evicted,
            was_evictable_at_first: self.was_evictable_at_first,
            is_unknown: self.is_eviction_unknown,
        };
        report_eviction(metrics, eviction);
    }
}
