//! The leases that a run holds. They are renewed periodically, and checked for cancellations in between.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use event_listener::Event;
use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::chunk_size::ChunkSize;
use super::link::Link;
use crate::attempt::Running;
use crate::queue::{Attempts, Shared};
use crate::store::{StoreError, Update};
use crate::sync::lock;

/// The maximum time between renewals, even for long leases.
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// How often progress is sent and cancellations are looked for.
const CHECK_INTERVAL: Duration = Duration::from_millis(750);

/// An attempt is not checked this soon after its take or renewal, so short jobs cost no extra call. Together with the
/// interval, this makes a second.
const CHECK_DELAY: Duration = Duration::from_millis(250);

/// The maximum number of attempts in one call to the store.
const MAX_BATCH: usize = 1_000;

/// The attempts in progress, by fencing token.
#[derive(Default)]
pub(super) struct Leases {
    attempts: Mutex<BTreeMap<u64, Arc<Running>>>,
    inserted: Event,
}

impl Leases {
    pub(super) fn insert(&self, running: Arc<Running>) {
        lock(&self.attempts).insert(running.start.fence, running);
    }

    /// Wakes the loops of an idle run. Call it after inserting attempts.
    pub(super) fn notify(&self) {
        self.inserted.notify(usize::MAX);
    }

    pub(super) fn remove(&self, fence: u64) -> Option<Arc<Running>> {
        lock(&self.attempts).remove(&fence)
    }

    pub(super) fn fences(&self) -> Vec<u64> {
        lock(&self.attempts).keys().copied().collect()
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.attempts).len()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.attempts).is_empty()
    }

    /// The attempts that have not lost their jobs, each with the time of its take or last renewal.
    fn held(&self) -> Vec<(Arc<Running>, Instant)> {
        let attempts = lock(&self.attempts);
        let held = attempts.values().filter_map(|running| {
            let state = running.state();
            (!state.is_revoked).then(|| (Arc::clone(running), state.leased_at))
        });
        held.collect()
    }

    /// Waits until there is a lease, and returns when the oldest one was last renewed.
    async fn oldest_lease(&self) -> Instant {
        loop {
            let inserted = self.inserted.listen();
            if let Some(oldest) = self.held().into_iter().map(|(_, leased_at)| leased_at).min() {
                return oldest;
            }
            inserted.await;
        }
    }

    /// Renews all leases whenever the oldest one needs it. It never returns.
    pub(super) async fn keep_renewing(&self, queue: &Shared, link: &Link) {
        let rt = &queue.info.rt;
        let interval = (queue.info.lease / 3).min(MAX_INTERVAL);
        // This spaces out the retries of a renewal that fails.
        let mut not_before = Instant::ZERO;
        let mut updater = Updater::default();
        loop {
            let renew_at = self.oldest_lease().await.saturating_add(interval).max(not_before);
            let now = rt.now();
            if now < renew_at {
                rt.sleep_until(renew_at).await;
                continue;
            }
            not_before = now.saturating_add(interval.min(queue.info.lease / 10));
            let updates = self.held().into_iter().map(|(running, _)| {
                running.warn_if_hung(now);
                let update = running.update();
                (running, update)
            });
            match updater.send(queue, updates.collect()).await {
                Ok(()) => link.store_succeeded(queue),
                Err(error) => link.store_failed(queue, error),
            }
        }
    }

    /// Sends progress and looks for cancellations. It never returns.
    pub(super) async fn keep_checking(&self, queue: &Shared, link: &Link) {
        let rt = &queue.info.rt;
        let mut updater = Updater::default();
        loop {
            self.oldest_lease().await;
            let (now, interval) = (rt.now(), rt.sleep(CHECK_INTERVAL));
            let due =
                self.held().into_iter().filter(|(_, leased_at)| now - *leased_at >= CHECK_DELAY);
            let updates = due.map(|(running, _)| {
                let update = running.update();
                (running, Update { renews: update.progress.is_some(), ..update })
            });
            if let Err(error) = updater.send(queue, updates.collect()).await {
                link.store_failed(queue, error);
            }
            interval.await;
        }
    }
}

impl Attempts for Leases {
    fn oldest_start(&self) -> Option<Instant> {
        lock(&self.attempts).values().next().map(|running| running.taken_at)
    }
}

/// Sends updates in chunks that the store can handle.
pub(super) struct Updater(ChunkSize);

impl Default for Updater {
    fn default() -> Self {
        Self(ChunkSize::up_to(MAX_BATCH))
    }
}

impl Updater {
    /// Sends updates to the store, and records its replies in the attempts.
    pub(super) async fn send(
        &mut self,
        queue: &Shared,
        updates: Vec<(Arc<Running>, Update)>,
    ) -> Result<(), StoreError> {
        let mut rest = &updates[..];
        let mut accepted = None;
        while !rest.is_empty() {
            let len = rest.len().min(self.0.get());
            let result = send_chunk(queue, &rest[..len]).await;
            self.0.record(len, result.is_ok());

            let has_grown = accepted.take().is_some_and(|accepted| len > accepted);
            match result {
                Ok(()) => {
                    accepted = Some(len);
                    rest = &rest[len..];
                }
                // The caller would start over, and might never get to the last updates.
                Err(error) if has_grown && !error.is_permanent() => {
                    queue.increment(|stats| &mut stats.store_errors);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

async fn send_chunk(queue: &Shared, chunk: &[(Arc<Running>, Update)]) -> Result<(), StoreError> {
    let sent_at = queue.info.rt.now();
    let updates = chunk.iter().map(|(_, update)| update.clone()).collect();
    let holds = queue.store.update(&queue.info, updates).await?;
    if holds.len() != chunk.len() {
        return Err(StoreError::unavailable("the store returned the wrong number of results"));
    }
    for ((running, update), hold) in chunk.iter().zip(holds) {
        running.record_reply(update, sent_at, hold);
    }
    Ok(())
}
