//! Removes dead jobs by their age or their number, beside the workers.

use std::future::pending;
use std::time::Duration;

use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use super::chunk_size::ChunkSize;
use crate::log;
use crate::queue::Shared;
use crate::store::{Filter, JobRecord, JobState, StoreError};

/// How often the counts that the workers have seen are compared with the settings. That takes no call to the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The age of the oldest dead job is read again after this time, since the store's clock may have jumped.
const MAX_AGE_INTERVAL: Duration = Duration::from_mins(10);

/// How many jobs one call removes. The queue's workers wait for each call.
const BATCH: usize = 250;

/// Every instance with workers applies the settings, and needs no lock for it.
pub(super) struct Retention<'a> {
    queue: &'a Shared,
    /// No dead job reaches its maximum age before this time.
    next_expiry: Instant,
    chunk_size: ChunkSize,
}

impl<'a> Retention<'a> {
    pub(super) fn new(queue: &'a Shared) -> Self {
        Self { queue, next_expiry: queue.info.rt.now(), chunk_size: ChunkSize::up_to(BATCH) }
    }

    /// Never returns.
    pub(super) async fn keep_removing(&mut self) {
        if !self.queue.settings.removes_dead() {
            return pending().await;
        }
        loop {
            self.queue.info.rt.sleep(CHECK_INTERVAL).await;
            self.remove_due().await;
        }
    }

    /// Removes the dead jobs that are too old or too many. After a failure, the next call does the rest.
    pub(super) async fn remove_due(&mut self) {
        while self.is_due() {
            let removed = self.remove_batch().await;
            self.chunk_size.record(self.chunk_size.get(), removed.is_ok());
            match removed {
                Ok(0) => break,
                Ok(jobs) => {
                    self.queue.add(jobs as u64, |stats| &mut stats.dead_removed);
                    log::dead_removed(self.queue.info.name(), jobs);
                    // The keeper shares this task, and the memory store replies without yielding.
                    self.queue.info.rt.yield_now().await;
                }
                Err(error) => {
                    self.queue.increment(|stats| &mut stats.store_errors);
                    log::store_failed(self.queue.info.name(), &error);
                    break;
                }
            }
        }
    }

    fn is_due(&self) -> bool {
        let Shared { settings, info, .. } = self.queue;
        let dead = self.queue.stats().counts.dead;
        let may_have_expired = dead > 0 && self.next_expiry <= info.rt.now();
        self.excess(dead) > 0 || (settings.remove_dead_after.is_some() && may_have_expired)
    }

    fn excess(&self, dead: u64) -> usize {
        let kept = self.queue.settings.remove_dead_above.unwrap_or(u64::MAX);
        usize::try_from(dead.saturating_sub(kept)).unwrap_or(usize::MAX)
    }

    async fn remove_batch(&mut self) -> Result<usize, StoreError> {
        let queue = self.queue;
        let page = queue.store.list(
            &queue.info,
            Filter::State(JobState::Dead),
            None,
            self.chunk_size.get(),
        );
        let mut oldest = page.await?.jobs;
        // Count after listing. If another instance removes jobs in between, this one then picks too few, not too many.
        let excess = self.excess(queue.counts().await?.dead);
        let expired = oldest.iter().take_while(|job| self.time_left(job).is_zero()).count();
        let kept = oldest.split_off(excess.max(expired).min(oldest.len()));
        let ids: Vec<String> = oldest.into_iter().map(|job| job.id).collect();
        let removed = if ids.is_empty() { 0 } else { queue.remove_dead(ids).await? };
        if let Some(next) = kept.first() {
            let time_left = self.time_left(next).min(MAX_AGE_INTERVAL);
            self.next_expiry = queue.info.rt.now().saturating_add(time_left);
        }
        Ok(removed)
    }

    fn time_left(&self, job: &JobRecord) -> Duration {
        let max_age = self.queue.settings.remove_dead_after.unwrap_or(Duration::MAX);
        max_age.saturating_sub(job.dead_for.unwrap_or_default())
    }
}
