//! A store with a planted bug.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, End, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, Replace, StoreError, StoreFuture, Taken,
    Update,
};
use mtaio_jobs::{JobQueue, JobState, MemoryStore, Priority};

use crate::support::direct::info_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    // Basic rules.
    LosesJobs,
    TakesInReverse,
    ReusesFences,
    FinishesFailures,
    RenewsLostLeases,
    // Each of these is correct as long as calls don't overlap, like a store without its lock.
    ChecksIdThenPushes,
    ChecksLimitThenPushes,
    ReportsThenTakes,
    CountsThenRemoves,
    ChecksCapThenTakes,
    // Content.
    CutsIdsAtNul,
    CutsErrorsAtNul,
    CutsGroupsAtNul,
    WrapsHugeDelays,
    CutsPayloads,
    PushAllGoesOn,
    // Control.
    DropsAttributes,
    DropsResults,
    DropsProgress,
    SnoozesCostAttempts,
    QuestionsRenew,
    HidesCancellations,
    CancelsByRemoving,
    IgnoresReplace,
    IgnoresMaxPostponement,
    ListsOnePage,
    AcceptsAnyCursor,
    SpinsWhilePaused,
    NeverWakes,
    ForgetsPauseInCrash,
    // Groups.
    IgnoresPriorities,
    IgnoresCaps,
    IgnoresRates,
    IgnoresGroupLimits,
    ServesGroupsInReverse,
    NeverPausesGroups,
    // Steps.
    DropsSteps,
    ConfirmsLostSteps,
    RestartKeepsSteps,
    ReusesPushTimes,
    // Lifecycle.
    ForgetsDelayReasons,
    HidesOverruledOutcomes,
    SuccessorsLoseTheirPlace,
    NeverCompensates,
    HidesCompensation,
    HidesDisplacement,
    RemovesLiveJobsAsDead,
    IgnoresQuotas,
    ReadsApplyLimits,
    // Repair.
    RunsNowForAnyReason,
    NeverEndsSleeps,
    DropsHistory,
    // Conditions.
    RemovesInAnyState,
    CancelsForAnyReason,
}

pub(crate) struct Planted {
    store: MemoryStore,
    bug: Bug,
    /// Whether a queue was paused since the last crash.
    has_paused: AtomicBool,
}

fn cut_at_nul(text: &mut String) {
    text.truncate(text.find('\0').unwrap_or(text.len()));
}

/// The same queue with the default limits.
fn unlimited(queue: &QueueInfo) -> QueueInfo {
    info_of(queue.rt(), JobQueue::builder(queue.name()).lease(queue.lease()))
}

impl Planted {
    pub(crate) const fn new(store: MemoryStore, bug: Bug) -> Self {
        Self { store, bug, has_paused: AtomicBool::new(false) }
    }

    async fn state(&self, queue: &QueueInfo, id: &str) -> Option<JobState> {
        let mut records =
            self.store.find(queue, vec![id.to_owned()], Detail::Summary).await.unwrap();
        records.remove(0).map(|record| record.state)
    }

    async fn faulty_push(&self, queue: &QueueInfo, mut job: NewJob) -> Result<Pushed, StoreError> {
        match self.bug {
            Bug::LosesJobs if job.id.ends_with('7') => {
                job.id.push_str("-lost");
                let pushed = self.store.push(queue, job.clone()).await?;
                self.store.remove(queue, vec![job.id]).await?;
                return Ok(pushed);
            }
            Bug::ChecksIdThenPushes if self.state(queue, &job.id).await.is_none() => {
                job.replace = Some(Replace::default());
            }
            Bug::ChecksLimitThenPushes => {
                let counts = self.store.counts(queue).await?;
                if counts.jobs() < queue.max_jobs() && counts.dead < queue.max_dead() {
                    return self.store.push(&unlimited(queue), job).await;
                }
            }
            Bug::IgnoresGroupLimits if queue.group_limits().max_jobs_per_group.is_some() => {
                return self.store.push(&unlimited(queue), job).await;
            }
            // The detour through another key drops the place of an earlier successor.
            Bug::SuccessorsLoseTheirPlace
                if self.state(queue, &job.id).await == Some(JobState::Running) =>
            {
                let mut other = job.clone();
                other.key = None;
                self.store.push(queue, other).await?;
            }
            Bug::CutsIdsAtNul => cut_at_nul(&mut job.id),
            Bug::CutsGroupsAtNul => job.group.iter_mut().for_each(cut_at_nul),
            Bug::WrapsHugeDelays => {
                job.delay = Duration::from_nanos(job.delay.as_nanos().try_into().unwrap_or(0));
            }
            Bug::CutsPayloads => job.payload.truncate(65_535),
            Bug::DropsAttributes => job.attributes.clear(),
            Bug::IgnoresReplace => job.replace = None,
            Bug::IgnoresMaxPostponement => job.replace = job.replace.map(|_| Replace::default()),
            Bug::IgnoresPriorities => job.priority = Priority::Normal,
            _ => {}
        }
        self.store.push(queue, job).await
    }

    async fn faulty_take(
        &self,
        queue: &QueueInfo,
        mut ended: Vec<Ended>,
        mut limit: usize,
    ) -> Result<Taken, StoreError> {
        for Ended { end, .. } in &mut ended {
            match (self.bug, &mut *end) {
                (Bug::FinishesFailures, End::Failed { .. }) => *end = End::Finished,
                (Bug::CutsErrorsAtNul, End::GivenUp { error, .. }) => cut_at_nul(error),
                (Bug::DropsHistory, _) => *end = end.clone().with_history(Vec::new()),
                (Bug::DropsResults, End::Succeeded { .. }) => *end = End::Finished,
                (Bug::SnoozesCostAttempts, End::Postponed { delay, reason, .. }) => {
                    *end = End::failed(reason.clone(), *delay);
                }
                _ => {}
            }
        }
        let (mut info, limits) = (queue.clone(), queue.group_limits());
        match (self.bug, limits.max_running) {
            (Bug::ReportsThenTakes, _) => {
                drop(self.store.take(queue, ended.split_off(0), 0).await?);
            }
            // Only the scenario with concurrent workers has such a large cap.
            (Bug::ChecksCapThenTakes, Some(cap @ 5..)) => {
                let running = self.store.take(queue, ended.split_off(0), 0).await?.counts.running;
                limit = limit.min(cap.saturating_sub(running) as usize);
                let builder = JobQueue::builder(queue.name()).lease(queue.lease());
                let per_group = limits.max_running_per_group.unwrap();
                info = info_of(queue.rt(), builder.max_running_per_group(per_group));
            }
            (Bug::IgnoresCaps, _) if limits.max_running_per_group.is_some() => {
                info = unlimited(queue);
            }
            (Bug::IgnoresQuotas, None) if queue.overdue_quota(Priority::Low).is_some() => {
                let builder = JobQueue::builder(queue.name()).lease(queue.lease());
                let wait = limits.max_priority_wait.max(Duration::from_millis(1));
                info = info_of(queue.rt(), builder.max_priority_wait(wait));
            }
            (Bug::IgnoresRates, _) if limits.rate_per_group.is_some() => info = unlimited(queue),
            _ => {}
        }
        let mut taken = self.store.take(&info, ended, limit).await?;
        match self.bug {
            Bug::HidesOverruledOutcomes => taken.overruled.clear(),
            Bug::HidesCompensation => {
                taken.jobs.iter_mut().for_each(|job| job.is_cancelled = false);
            }
            Bug::HidesDisplacement => {
                taken.jobs.iter_mut().for_each(|job| job.is_displaced = false);
            }
            Bug::NeverEndsSleeps => taken.jobs.iter_mut().for_each(|job| job.is_woken = false),
            Bug::TakesInReverse => taken.jobs.reverse(),
            Bug::ReusesFences => taken.jobs.iter_mut().for_each(|job| job.fence = 1),
            Bug::SpinsWhilePaused if taken.counts.is_paused => {
                taken.next_due = Some(Duration::ZERO);
            }
            Bug::ServesGroupsInReverse => taken.jobs.sort_by(|a, b| b.group.cmp(&a.group)),
            Bug::ReusesPushTimes => {
                taken.jobs.iter_mut().for_each(|job| job.pushed_at = Some(SystemTime::UNIX_EPOCH));
            }
            _ => {}
        }
        Ok(taken)
    }
}

impl JobStore for Planted {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        Box::pin(self.faulty_push(queue, job))
    }

    fn push_all<'a>(
        &'a self,
        queue: &'a QueueInfo,
        jobs: Vec<NewJob>,
    ) -> StoreFuture<'a, Vec<Result<Pushed, StoreError>>> {
        Box::pin(async move {
            let mut results = Vec::new();
            for job in jobs {
                results.push(self.push(queue, job).await);
                if results.last().unwrap().is_err() && self.bug != Bug::PushAllGoesOn {
                    break;
                }
            }
            Ok(results)
        })
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        limit: usize,
    ) -> StoreFuture<'a, Taken> {
        Box::pin(async move {
            let Self { store, bug, .. } = self;
            if *bug == Bug::ForgetsPauseInCrash && !self.has_paused.load(Ordering::Relaxed) {
                store.control(queue, Command::Resume).await?;
            }
            self.faulty_take(queue, ended, limit).await
        })
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        self.store.wait(queue, if self.bug == Bug::NeverWakes { u64::MAX } else { since })
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        limit: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        self.store.dead(queue, after, limit)
    }

    fn retry<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        self.store.retry(queue, ids)
    }

    fn remove<'a>(&'a self, queue: &'a QueueInfo, ids: Vec<String>) -> StoreFuture<'a, usize> {
        let Self { store, bug, .. } = self;
        if *bug != Bug::CountsThenRemoves {
            return store.remove(queue, ids);
        }
        Box::pin(async move {
            let records = store.find(queue, ids.clone(), Detail::Summary).await?;
            store.remove(queue, ids).await?;
            let has_ended = |state| matches!(state, JobState::Succeeded | JobState::Cancelled);
            Ok(records.iter().flatten().filter(|job| !has_ended(job.state)).count())
        })
    }

    fn counts<'a>(&'a self, queue: &'a QueueInfo) -> StoreFuture<'a, Counts> {
        Box::pin(async move {
            if self.bug == Bug::ReadsApplyLimits {
                self.store.take(queue, Vec::new(), 0).await?;
            }
            self.store.counts(queue).await
        })
    }

    fn update<'a>(
        &'a self,
        queue: &'a QueueInfo,
        mut updates: Vec<Update>,
    ) -> StoreFuture<'a, Vec<Hold>> {
        let Self { store, bug, .. } = self;
        for update in &mut updates {
            match bug {
                Bug::DropsProgress => update.progress = None,
                Bug::DropsSteps => update.steps.clear(),
                Bug::QuestionsRenew => update.renews = true,
                _ => {}
            }
        }
        Box::pin(async move {
            let replies = store.update(queue, updates.clone()).await?.into_iter().zip(updates);
            let falsify = |(reply, update): (Hold, Update)| match (bug, reply) {
                (Bug::HidesCancellations, Hold::Cancelled) => Hold::Held,
                (Bug::RenewsLostLeases, Hold::Lost) if update.steps.is_empty() => Hold::Held,
                (Bug::ConfirmsLostSteps, Hold::Lost) if !update.steps.is_empty() => Hold::Held,
                _ => reply,
            };
            Ok(replies.map(falsify).collect())
        })
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        Box::pin(async move {
            let mut records = self.store.find(queue, ids, detail).await?;
            if self.bug == Bug::ForgetsDelayReasons {
                records.iter_mut().flatten().for_each(|record| record.delay_reason = None);
            }
            Ok(records)
        })
    }

    fn find_durable<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        self.find(queue, ids, detail)
    }

    fn queue_names<'a>(
        &'a self,
        queue: &'a QueueInfo,
        limit: usize,
    ) -> StoreFuture<'a, Vec<String>> {
        self.store.queue_names(queue, limit)
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        Box::pin(async move {
            match (self.bug, self.store.list(queue, filter, after, limit).await) {
                (Bug::AcceptsAnyCursor, Err(_)) => Ok(RecordPage::default()),
                (Bug::ListsOnePage, Ok(mut page)) => {
                    page.next = None;
                    Ok(page)
                }
                (_, page) => page,
            }
        })
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        let Self { store, bug, .. } = self;
        self.has_paused.fetch_or(command == Command::Pause, Ordering::Relaxed);
        match (bug, command) {
            (Bug::CancelsByRemoving, Command::Cancel(ids)) => store.remove(queue, ids),
            (Bug::RestartKeepsSteps, Command::Restart(ids)) => store.retry(queue, ids),
            (Bug::NeverPausesGroups, Command::PauseGroup(_)) => Box::pin(async { Ok(1) }),
            (Bug::RemovesLiveJobsAsDead, Command::RemoveDead(ids)) => store.remove(queue, ids),
            (Bug::RemovesInAnyState, Command::RemoveIf(ids, _)) => store.remove(queue, ids),
            (Bug::CancelsForAnyReason, Command::CancelIf(ids, mut condition)) => {
                condition.delay_reason = None;
                store.control(queue, Command::CancelIf(ids, condition))
            }
            (Bug::RunsNowForAnyReason, Command::RunNow(ids, _)) => {
                store.control(queue, Command::RunNow(ids, None))
            }
            (Bug::NeverCompensates, command) => {
                Box::pin(async move { store.control(&unlimited(queue), command).await })
            }
            (_, command) => store.control(queue, command),
        }
    }

    fn groups<'a>(
        &'a self,
        queue: &'a QueueInfo,
        query: GroupQuery,
    ) -> StoreFuture<'a, Vec<GroupStatus>> {
        self.store.groups(queue, query)
    }
}
