//! Applies a schedule's overlap policy, on any store and without a leader.
//!
//! An internal queue holds one marker for each run that may still be in the real queue, under the run's id. That
//! includes a displaced run, until the next one is displaced. When a run
//! is due, every instance pushes its marker and takes all markers, whose leases serve as a lock. The instance looks up
//! the runs that the markers refer to, and applies the policy: it pushes the run, and only after that
//! removes or displaces earlier ones. Then it finishes the markers of runs that are over or
//! were skipped, and releases the rest. A finished marker's id is remembered, so a skipped run stays skipped after a
//! restart.

use std::time::Duration;

use mtaio::with_causes;
use mtaio_runtime::{Runtime, RuntimeExt};

use super::clock::Clock;
use super::{INTERNAL_LEASE, POLL_INTERVAL};
use crate::log;
use crate::queue::Shared;
use crate::queue::internal::InternalQueue;
use crate::store::{
    Command, DelayReason, Detail, End, Ended, JobRecord, JobState, NewJob, QueueInfo, Start,
    StoreError,
};

/// Decides what a [`Schedule`](super::Schedule) does when a run is due while an earlier one is
/// still in the queue, or was missed in an outage.
///
/// With every policy, runs of one schedule execute one at a time, unless their kind
/// [prepares](crate::JobKind::prepare) different keys for them. The schedule doesn't touch runs
/// that became dead jobs by themselves. If you retry such a run and it fails again, it is displaced
/// once it blocks a later run. If the new run can't be pushed, the schedule doesn't touch earlier
/// runs either.
///
/// | the earlier run is | `Queue` | `Skip` | `Replace` |
/// | --- | --- | --- | --- |
/// | running, waiting for a worker, snoozed or sleeping | the new run waits | the new run is skipped | the earlier run is removed |
/// | awaiting a retry | the new run waits | the earlier run is displaced | the earlier run is displaced |
/// | missed, because no instance could push it | it is pushed first | it is skipped | it is skipped |
///
/// A worker makes a displaced run a dead job, and calls
/// [`on_dead`](crate::JobQueueBuilder::on_dead) instead of the handler. Only a schedule's latest
/// displaced run is kept, so a schedule that always fails shows up as one dead job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Overlap {
    /// Every run is pushed, and waits for the earlier ones. Use it if each run has its own work,
    /// such as billing a period. Runs pile up while one keeps failing or no worker is running.
    ///
    /// After an outage, the missed runs are pushed in order, up to the latest 10,000. A gap of over
    /// 45 days is taken for a wrong clock, and only its latest run is pushed. A run that can't be
    /// made, because of a panic or its size, is skipped once the latest run can be made.
    ///
    /// So that catching up repeats no run, the queue keeps each run's id and result longer than
    /// other jobs': for 10,000 intervals or 45 days, whichever is shorter, and within a hundredth
    /// of its [`max_ids`](crate::JobQueueBuilder::remember).
    ///
    /// If the queue also has other jobs, check its limits. Once the runs' results reach
    /// `max_result_bytes`, or their ids reach `max_ids`, the other jobs lose theirs as soon as they
    /// end. Missed runs can also fill `max_jobs` or their group, so that other pushes are rejected.
    /// Raise those limits, or give the schedule a kind of its own.
    Queue,
    /// The new run is skipped, unless the earlier one has failed and is awaiting a retry. Use it
    /// if only the latest run matters, as for a cleanup or a digest.
    Skip,
    /// The earlier run is [removed](crate::JobQueue::remove), even if it is running, unless it is awaiting a retry. If
    /// runs take longer than the interval, including their wait for a worker, none of them finishes.
    Replace,
}

/// Exists for its error message.
#[diagnostic::on_unimplemented(
    message = "this schedule doesn't say what happens to runs that overlap or are missed",
    label = "add `.overlap(Overlap::Queue)` if every run matters, or `.overlap(Overlap::Skip)` if only the latest does"
)]
#[expect(unnameable_types, reason = "only `Overlap` may implement it")]
pub trait HasOverlap: Send + 'static {
    fn policy(self) -> Overlap;
}

#[diagnostic::do_not_recommend]
impl HasOverlap for Overlap {
    fn policy(self) -> Self {
        self
    }
}

/// The maximum number of markers per schedule. There are usually only one or two.
const MAX_MARKERS: usize = 100;

/// Enough to remember a week of runs at one run per minute.
const MAX_REMEMBERED_MARKERS: u64 = 7 * 24 * 60;

/// Creates and encodes the run that is due.
pub(super) type MakeRun<'a> = dyn FnMut() -> Result<NewJob, String> + Send + 'a;

/// What became of a run that was due.
pub(super) enum Admission {
    Pushed,
    /// The run with this id is in the way.
    Skipped(String),
    /// It was already pushed or skipped.
    Duplicate,
}

/// The other runs that a new run finds, with their markers.
#[derive(Default)]
struct Survey<'m> {
    /// The id of a run that makes it skip.
    obstacle: Option<String>,
    /// The runs that it removes or displaces.
    superseded: Vec<(JobRecord, &'m mut Ended)>,
    displaced: Vec<(JobState, &'m mut Ended)>,
}

/// The runs of one schedule.
pub(super) struct Runs<'a> {
    pub(super) queue: &'a Shared,
    pub(super) schedule: &'a str,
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

    /// Pushes the run with this id, unless the policy skips it.
    pub(super) async fn admit(
        &self,
        overlap: Overlap,
        id: &str,
        remember: Duration,
        make: &mut MakeRun<'_>,
        clock: &mut Clock,
    ) -> Result<Admission, String> {
        if overlap == Overlap::Queue {
            return self.push(make()?, &[]).await;
        }
        let marker = NewJob { remember, ..NewJob::new(id, []) };
        self.queue.store.push(&self.markers, marker).await.map_err(describe)?;

        let mut markers = self.lock(clock).await.map_err(describe)?;
        let admission = self.decide(overlap, id, &mut markers, make).await;
        self.queue.store.take(&self.markers, markers, 0).await.map_err(describe)?;
        admission
    }

    /// Applies the policy, and sets the markers that are no longer needed to `Finished`.
    async fn decide(
        &self,
        overlap: Overlap,
        id: &str,
        markers: &mut [Ended],
        make: &mut MakeRun<'_>,
    ) -> Result<Admission, String> {
        let Some(own) = markers.iter().position(|marker| marker.start.id == id) else {
            return Ok(Admission::Duplicate);
        };
        let is_pushed = match self.find(id).await.map_err(describe)?.map(|run| run.state) {
            None => false,
            // Whoever pushed it may have failed before making way for it.
            Some(JobState::Waiting | JobState::Delayed | JobState::Unknown) => true,
            Some(_) => return Ok(Admission::Duplicate),
        };

        let mut survey = self.survey(overlap, id, markers).await.map_err(describe)?;
        let admission = match survey.obstacle.take() {
            _ if is_pushed => Admission::Duplicate,
            Some(obstacle) => Admission::Skipped(obstacle),
            None => self.push(make()?, &survey.superseded).await?,
        };
        self.make_way(overlap, survey).await.map_err(describe)?;

        if matches!(admission, Admission::Skipped(_)) {
            log::schedule_overlapped(self.queue.info.name(), self.schedule, id);
            self.queue.schedule_skipped(1);
            markers[own].end = End::Finished;
        }
        Ok(admission)
    }

    /// Looks up the runs other than `id`, and changes none of them.
    async fn survey<'m>(
        &self,
        overlap: Overlap,
        id: &str,
        markers: &'m mut [Ended],
    ) -> Result<Survey<'m>, StoreError> {
        let mut survey = Survey::default();
        for marker in markers.iter_mut().filter(|marker| marker.start.id != id) {
            // Ids sort by time. A later run comes from an instance whose clock is ahead, and is never superseded.
            let is_earlier = marker.start.id.as_str() < id;
            match self.find(&marker.start.id).await? {
                // That run is about to be pushed.
                None if !is_earlier => {}
                Some(run) if run.is_displaced => survey.displaced.push((run.state, marker)),
                // Removing it would leave its steps half undone, so the new run waits behind it.
                Some(run) if overlap == Overlap::Replace && run.is_cancelling => {}
                Some(run) if is_earlier && (can_displace(&run) || must_remove(overlap, &run)) => {
                    survey.superseded.push((run, marker));
                }
                Some(run) if !run.state.is_final() => survey.obstacle = Some(run.id),
                _ => marker.end = End::Finished,
            }
        }
        Ok(survey)
    }

    /// Pushes a run. In a full queue, it may use the room of the runs that it supersedes.
    async fn push(
        &self,
        run: NewJob,
        superseded: &[(JobRecord, &mut Ended)],
    ) -> Result<Admission, String> {
        let Shared { store, info, .. } = self.queue;
        let mut pushed = store.push(info, run.clone()).await;
        if matches!(pushed, Err(StoreError::Full { .. })) && !superseded.is_empty() {
            let in_group = superseded.iter().filter(|(other, _)| other.group == run.group).count();
            let mut roomier = info.clone();
            roomier.max_jobs = info.max_jobs.saturating_add(superseded.len() as u64);
            if let Some(limit) = &mut roomier.group_limits.max_jobs_per_group {
                *limit = limit.saturating_add(in_group as u64);
            }
            pushed = store.push(&roomier, run.clone()).await;
        }

        let pushed = pushed.map_err(|error| describe(self.queue.push_failed(run.id, error)))?;
        self.queue.record_counts(pushed.counts);
        Ok(if pushed.is_new { Admission::Pushed } else { Admission::Duplicate })
    }

    /// Removes or displaces the superseded runs.
    async fn make_way(&self, overlap: Overlap, mut survey: Survey<'_>) -> Result<(), StoreError> {
        for (run, marker) in survey.superseded {
            if self.displace(&run).await? {
                survey.displaced.push((run.state, marker));
            } else if must_remove(overlap, &run) {
                self.remove(&run.id).await?;
                marker.end = End::Finished;
            }
        }
        self.keep_only_latest(survey.displaced).await
    }

    /// Has a worker make a run a dead job, if it is awaiting a retry. Returns whether it was.
    pub(super) async fn displace(&self, run: &JobRecord) -> Result<bool, StoreError> {
        if !can_displace(run) {
            return Ok(false);
        }
        let command = Command::Displace(vec![run.id.clone()]);
        Ok(self.queue.control(command).await? > 0)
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
    async fn lock(&self, clock: &mut Clock) -> Result<Vec<Ended>, StoreError> {
        let (store, rt) = (&self.queue.store, &self.markers.rt);
        loop {
            let sent_at = rt.now();
            let taken = store.take(&self.markers, Vec::new(), MAX_MARKERS).await?;
            clock.record(&self.queue.info, self.schedule, sent_at, &taken.jobs);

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

    pub(super) async fn find(&self, id: &str) -> Result<Option<JobRecord>, StoreError> {
        let Shared { store, info, .. } = self.queue;
        Ok(store.find(info, vec![id.to_owned()], Detail::Summary).await?.pop().flatten())
    }

    async fn remove(&self, id: &str) -> Result<(), StoreError> {
        if self.queue.store.remove(&self.queue.info, vec![id.to_owned()]).await? > 0 {
            log::schedule_replaced(self.queue.info.name(), self.schedule, id);
            self.queue.schedule_skipped(1);
        }
        Ok(())
    }
}

fn must_remove(overlap: Overlap, run: &JobRecord) -> bool {
    overlap == Overlap::Replace && (!run.state.is_final() || run.state == JobState::Unknown)
}

fn can_displace(run: &JobRecord) -> bool {
    run.delay_reason == Some(DelayReason::AwaitingRetry) && !run.is_cancelling
}

pub(super) fn describe(error: impl std::error::Error + 'static) -> String {
    with_causes(&error)
}
