//! The calls that change jobs or queues, other than a push.

use mtaio_jobs::store::StoreError;
use mtaio_jobs::{DelayReason, JobQueue, JobState};

use super::generator::{Options, Task};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    One(Verb, String),
    /// A bulk action on the jobs in a state, or else a call of `cancel_all` or `retry_all`.
    Many(Verb, Scope, Option<JobState>),
    Pause(Scope),
    Resume(Scope),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Cancel,
    Remove,
    /// Only in bulk.
    RemoveDead,
    Retry,
    Restart,
    /// In bulk, it has a reason. For one job, the only reason is that of `end_snooze`.
    RunNow(Option<DelayReason>),
}

pub(super) const END_SNOOZE: Verb = Verb::RunNow(Some(DelayReason::Snoozed));

/// A queue, or one of its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) kind: &'static str,
    pub(super) group: Option<&'static str>,
}

impl Scope {
    pub(super) fn contains(self, job: Options) -> bool {
        self.kind == job.kind && (self.group.is_none() || self.group == job.group)
    }
}

impl Request {
    /// Returns whether the call has had an effect.
    pub(super) async fn send(&self, queue: &JobQueue<Task>) -> Result<bool, StoreError> {
        match self {
            Self::One(Verb::Cancel, id) => queue.cancel(id).await,
            Self::One(Verb::Remove | Verb::RemoveDead, id) => queue.remove(id).await,
            Self::One(Verb::Retry, id) => queue.retry(id).await,
            Self::One(Verb::Restart, id) => queue.restart(id).await,
            Self::One(END_SNOOZE, id) => queue.end_snooze(id).await,
            Self::One(Verb::RunNow(_), id) => queue.run_now(id).await,
            Self::Many(verb, scope, state) => Ok(in_bulk(queue, *verb, *scope, *state).await? > 0),
            Self::Pause(Scope { group: Some(group), .. }) => queue.group(group).pause().await,
            Self::Resume(Scope { group: Some(group), .. }) => queue.group(group).resume().await,
            Self::Pause(_) => queue.pause().await,
            Self::Resume(_) => queue.resume().await,
        }
    }
}

async fn in_bulk(
    queue: &JobQueue<Task>,
    verb: Verb,
    Scope { group, .. }: Scope,
    state: Option<JobState>,
) -> Result<usize, StoreError> {
    let select = |state| group.into_iter().fold(queue.select(state), |all, name| all.group(name));
    match (verb, state.map(select), group) {
        (Verb::Cancel, None, Some(group)) => queue.group(group).cancel_all().await,
        (Verb::Retry, None, None) => queue.retry_all().await,
        (Verb::Cancel, Some(jobs), _) => jobs.cancel().await,
        (Verb::Retry, Some(jobs), _) => jobs.retry().await,
        (Verb::RemoveDead, Some(jobs), _) => jobs.remove().await,
        (Verb::RunNow(Some(reason)), Some(jobs), _) => jobs.delay_reason(reason).run_now().await,
        _ => unreachable!("there is no such call"),
    }
}
