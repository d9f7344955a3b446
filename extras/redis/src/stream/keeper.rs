//! The task that renews a consumer's entries and refreshes the group's statistics.

use std::sync::{Arc, Weak};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::time::timeout;
use mtaio_runtime::{DynRuntime, Instant, Runtime};

use super::consumer::Shared;
use super::group::{Held, Hold};
use super::held::Kept;
use crate::eviction::Purpose;

/// The maximum time between renewals. It applies even to long leases, so that lost entries are noticed quickly and
/// statistics stay fresh.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of entries renewed per call.
const MAX_BATCH: usize = 256;

/// Runs until the consumer is dropped.
pub(super) async fn keep(rt: DynRuntime, shared: Weak<Shared>, closed: CancellationToken) {
    let mut pause = Duration::ZERO;
    while timeout(&rt, pause, closed.cancelled()).await.is_err() {
        let Some(shared) = shared.upgrade() else { return };
        let lease = shared.group.lease;
        let is_renewed = shared.renew().await;
        pause = if is_renewed { (lease / 3).min(MAX_DELAY) } else { lease / 20 };
        if is_renewed {
            shared.refresh().await;
        }
    }
}

impl Shared {
    /// Renews all leases. Returns `false` if the server did not reply.
    async fn renew(&self) -> bool {
        let Self { group, held, .. } = self;
        let mut next = 0;
        loop {
            let kept = held.from(next, MAX_BATCH);
            let Some((last, _)) = kept.last() else { return true };
            next = last + 1;
            let sent = group.rt.now();
            let hold = |(_, Kept { lease, free_at, .. }): &(u64, Kept)| {
                let free_after =
                    free_at.map_or(group.lease, |at| at.saturating_duration_since(sent));
                Hold { id: Arc::clone(&lease.id), attempt: lease.attempt, free_after, counts: true }
            };
            let results = group.hold(&kept.iter().map(hold).collect::<Vec<_>>()).await;
            let Some(results) = self.record_ok(results) else { return false };
            for ((number, Kept { lease, due, .. }), result) in kept.into_iter().zip(results) {
                match result {
                    Held::Yes => {
                        lease.renew(group.trusted_until(sent));
                        // An entry that is due within one lease needs no more renewals: it becomes claimable by
                        // itself.
                        if due.is_none_or(|due| due > sent.saturating_add(group.lease)) {
                            continue;
                        }
                    }
                    // Its outcome may just have been stored.
                    Held::Gone if lease.is_settling() && due.is_none() => continue,
                    // The lease is still valid, so no other consumer can have finished the entry.
                    Held::Gone if group.rt.now() < lease.end() => {
                        lease.set_gone();
                        if due.is_none() {
                            // After a failover, the group may have forgotten who owns the entry. The work is cancelled
                            // once another consumer receives it.
                            continue;
                        }
                        self.count_trimmed(1);
                    }
                    Held::Gone | Held::Lost => lease.renew(Instant::ZERO),
                }
                held.remove(number);
            }
        }
    }

    async fn refresh(&self) {
        let group_state = self.group.refresh().await;
        if let Some(state) = self.record_ok(group_state) {
            *self.group_state.lock() = state;
            let query = || self.group.eviction_policy();
            self.eviction.check(&self.group.rt, Purpose::Other, query).await;
        }
    }
}
