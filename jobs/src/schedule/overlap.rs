//! Applies a schedule's overlap policy, on any store and without a leader.
//!
//! An internal queue holds one marker for each run that may still be in the real queue, under the run's id. That
//! includes a displaced run, until the next one is displaced. When a run
//! is due, every instance pushes its marker and takes all markers, whose leases serve as a lock. The instance looks up
//! the runs that the markers refer to, and applies the policy. Then it finishes the markers of runs that are over or
//! were skipped, and releases the rest. A finished marker's id is remembered, so a skipped run stays skipped after a
//! restart.

use std::time::Duration;

use mtaio_runtime::{Runtime, RuntimeExt};

use super::{INTERNAL_LEASE, POLL_INTERVAL};
use crate::log;
use crate::queue::Shared;
use crate::queue::internal::InternalQueue;
use crate::store::{
    Command, DelayReason, Detail, End, Ended, Feature, JobRecord, JobState, NewJob, QueueInfo,
    Start, StoreError,
};

/// Decides what a [`Schedule`](super::Schedule) does when a run is due while an earlier one is still in the queue.
///
/// Whatever the policy, runs of one schedule execute one at a time, unless their kind [prepares](crate::JobKind::prepare)
/// different keys for them. Runs that died by themselves are left alone.
///
/// | the earlier run is | `Queue` | `Skip` | `Replace` |
/// | --- | --- | --- | --- |
/// | running, waiting for a worker, snoozed or sleeping | the new run waits | the new run is skipped | the earlier run is removed |
/// | awaiting a retry | the new run waits | the earlier run is displaced | the earlier run is displaced |
///
/// A worker makes a displaced run a dead job, and calls [`on_dead`](crate::JobQueueBuilder::on_dead) instead of the handler.
/// Only a schedule's latest displaced run is kept. On a store without [`Feature::Lifecycle`], the run is removed instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Overlap {
    /// Every run is pushed, and waits for the earlier ones. Runs pile up while one keeps failing or no worker is running.
    #[default]
    Queue,
    /// The new run is skipped, unless the earlier one has failed and is awaiting a retry.
    ///
    /// A custom store has to report [job states](crate::store::Pushed::state), or this behaves like `Queue`.
    Skip,
    /// The earlier run is [removed](crate::JobQueue::remove), even if it is running, unless it is awaiting a retry. If
    /// runs take longer than the interval, including their wait for a worker, none of them finishes.
    Replace,
}

/// The maximum number of markers per schedule. There are usually only one or two.
const MAX_MARKERS: usize = 100;

/// Enough to remember a week of runs at one run per minute.
const MAX_REMEMBERED_MARKERS: u64 = 7 * 24 * 60;

/// The runs of one schedule.
pub(super) struct Runs<'a> {
    queue: &'a Shared,
    schedule: &'a str,
    markers: QueueInfo,
}

impl<'a> Runs<'a> {
    pub(super) fn new(queue: &'a Shared, schedule: &'a str) -> Self {
        let markers = QueueInfo {
            name: InternalQueue::Runs.name(&queue.info.name, schedule).into(),
            lease: INTERNAL_LEASE,
            max_jobs: MAX_MARKERS as u64,
            max_remembered: MAX_REMEMBERED_MARKERS,
            group_limits: crate::store::GroupLimits::default(),
            ..queue.info.clone()
        };
        Self { queue, schedule, markers }
    }

    /// Returns whether the run with this id should be pushed, after removing the runs that it supersedes.
    pub(super) async fn admit(
        &self,
        overlap: Overlap,
        id: &str,
        remember: Duration,
    ) -> Result<bool, StoreError> {
        if overlap == Overlap::Queue {
            return Ok(true);
        }
        let marker = NewJob { remember, ..NewJob::new(id, []) };
        self.queue.store.push(&self.markers, marker).await?;
        let mut markers = self.lock().await?;
        // Another instance may have skipped or pushed this run already.
        let is_undecided =
            markers.iter().any(|marker| marker.start.id == id) && self.find(id).await?.is_none();
        let is_admitted = is_undecided && self.make_way(overlap, id, &mut markers).await?;
        if is_undecided && !is_admitted {
            log::schedule_overlapped(self.queue.info.name(), self.schedule, id);
            for marker in markers.iter_mut().filter(|marker| marker.start.id == id) {
                marker.end = End::Finished;
            }
        }
        self.queue.store.take(&self.markers, markers, 0).await?;
        Ok(is_admitted)
    }

    /// Removes or displaces the runs that the run `id` supersedes, and sets the markers that are no longer needed to
    /// `Finished`. Returns whether no other run is in the way.
    async fn make_way(
        &self,
        overlap: Overlap,
        id: &str,
        markers: &mut [Ended],
    ) -> Result<bool, StoreError> {
        let mut is_clear = true;
        let mut displaced = Vec::new();
        for marker in markers.iter_mut().filter(|marker| marker.start.id != id) {
            let other = &marker.start.id;
            // Ids sort by time. A later run comes from an instance whose clock is ahead, and is never superseded.
            let is_earlier = other.as_str() < id;
            let run = self.find(other).await?;
            match &run {
                // That run is about to be pushed.
                None if !is_earlier => continue,
                Some(run) if run.is_displaced || (is_earlier && self.displace(run).await?) => {
                    displaced.push((run.state, marker));
                    continue;
                }
                // Removing it would leave its steps half undone, so the new run waits behind it.
                Some(run) if overlap == Overlap::Replace && run.is_cancelling => continue,
                Some(run) if is_earlier && self.must_remove(overlap, run).await? => {
                    self.remove(other).await?;
                }
                Some(run) if !run.state.is_final() => {
                    is_clear = false;
                    continue;
                }
                _ => {}
            }
            marker.end = End::Finished;
        }
        self.keep_only_latest(displaced).await?;
        Ok(is_clear)
    }

    /// Has a worker make a run a dead job, if it is awaiting a retry. Returns whether it was.
    async fn displace(&self, run: &JobRecord) -> Result<bool, StoreError> {
        if run.delay_reason != Some(DelayReason::AwaitingRetry) {
            return Ok(false);
        }
        let command = Command::Displace(vec![run.id.clone()]);
        let displaced = self.queue.try_control(Feature::Lifecycle, command).await?;
        Ok(displaced.is_some_and(|runs| runs > 0))
    }

    async fn must_remove(&self, overlap: Overlap, run: &JobRecord) -> Result<bool, StoreError> {
        let is_replaced = overlap == Overlap::Replace
            && (!run.state.is_final() || run.state == JobState::Unknown);
        Ok(is_replaced
            || (self.queue.is_awaiting_retry(run) && self.queue.lacks(Feature::Lifecycle).await?))
    }

    /// Removes the displaced runs that are dead, except for the latest one.
    async fn keep_only_latest(
        &self,
        mut runs: Vec<(JobState, &mut Ended)>,
    ) -> Result<(), StoreError> {
        runs.sort_by(|(_, one), (_, other)| one.start.id.cmp(&other.start.id));
        runs.pop();
        for (_, marker) in runs.into_iter().filter(|(state, _)| *state == JobState::Dead) {
            self.queue.remove_dead(vec![marker.start.id.clone()]).await?;
            marker.end = End::Finished;
        }
        Ok(())
    }

    /// Takes all markers. Reporting the returned outcomes unchanged releases them.
    async fn lock(&self) -> Result<Vec<Ended>, StoreError> {
        let (store, rt) = (&self.queue.store, &self.markers.rt);
        loop {
            let taken = store.take(&self.markers, Vec::new(), MAX_MARKERS).await?;
            let starts = taken.jobs.into_iter().map(|job| Start { id: job.id, fence: job.fence });
            let markers: Vec<_> =
                starts.map(|start| Ended { start, end: End::GivenBack }).collect();
            if taken.counts.running <= markers.len() as u64 {
                return Ok(markers);
            }
            // Another instance holds some of the markers, so release ours and retry. Jitter makes another collision
            // unlikely.
            store.take(&self.markers, markers, 0).await?;
            let fraction = rt.entropy() as f64 / u64::MAX as f64;
            rt.sleep(POLL_INTERVAL.mul_f64(1.0 + fraction)).await;
        }
    }

    async fn find(&self, id: &str) -> Result<Option<JobRecord>, StoreError> {
        let Shared { store, info, features, .. } = self.queue;
        if features.require(Feature::Control).is_ok() {
            return Ok(store
                .find(info, vec![id.to_owned()], Detail::Summary)
                .await?
                .pop()
                .flatten());
        }
        // Such a store has no lookup. A push without room stores nothing, but still reports the state of a duplicate.
        let no_room = QueueInfo { max_jobs: 0, ..info.clone() };
        match store.push(&no_room, NewJob::new(id, [])).await {
            Ok(pushed) => Ok(Some(JobRecord::new(id, pushed.state))),
            Err(StoreError::Full { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn remove(&self, id: &str) -> Result<(), StoreError> {
        if self.queue.store.remove(&self.queue.info, vec![id.to_owned()]).await? > 0 {
            log::schedule_replaced(self.queue.info.name(), self.schedule, id);
        }
        Ok(())
    }
}
