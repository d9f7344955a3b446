//! Inspecting and controlling groups.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::list::MAX_LIMIT;
use super::{Shared, check_group};
use crate::store::{Command, DelayReason, Filter, GroupQuery, GroupStatus, JobState, StoreError};
use crate::{JobQueue, List};

/// How many jobs one call cancels. The queue's workers wait for each call.
const MAX_BATCH: usize = 250;

/// One group of a queue's jobs, such as a tenant's jobs. See [`JobQueue::group`].
///
/// # Errors
///
/// Each method fails with a [`StoreError`] if the store can't be reached, or if the name doesn't
/// have 1 to 200 bytes. Only [`resume`](Self::resume) accepts an empty name.
///
/// # Cancel safety
///
/// If a method's future is dropped, it may or may not have taken effect.
#[derive(Clone)]
pub struct Group {
    queue: Arc<Shared>,
    name: String,
}

impl<T> JobQueue<T> {
    /// Returns a handle for the [group](crate::Push::group) with this name. The group doesn't need to have jobs.
    pub fn group(&self, name: impl ToString) -> Group {
        Group::new(&self.shared, name.to_string())
    }

    /// Returns up to `limit` groups (1 to 1,000), those with the most jobs first.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or if the limit is out of range.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn busiest_groups(&self, limit: usize) -> Result<Vec<GroupStatus>, StoreError> {
        self.shared.groups(GroupQuery::Busiest(limit)).await
    }

    /// Returns up to `limit` groups (1 to 1,000) that are paused or waiting for their rate limit,
    /// in any order.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store can't be reached, or if the limit is out of range.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses nothing.
    pub async fn blocked_groups(&self, limit: usize) -> Result<Vec<GroupStatus>, StoreError> {
        self.shared.groups(GroupQuery::Blocked(limit)).await
    }
}

impl Group {
    pub(crate) fn new(queue: &Arc<Shared>, name: String) -> Self {
        Self { queue: Arc::clone(queue), name }
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Stops all instances from starting the group's jobs until it is [resumed](Self::resume). Running jobs finish, and pushes
    /// are still accepted. Returns `false` if the group was already paused.
    pub async fn pause(&self) -> Result<bool, StoreError> {
        self.control(Command::PauseGroup(self.name.clone())).await
    }

    /// Pauses the group for some time, such as a `Retry-After` from the tenant's server. Returns
    /// `false` if an earlier call or its rate already blocks the group for longer.
    pub async fn pause_for(&self, time: Duration) -> Result<bool, StoreError> {
        self.control(Command::DelayGroup(self.name.clone(), time)).await
    }

    /// Ends a [`pause`](Self::pause) or a [`pause_for`](Self::pause_for). Returns `false` if the
    /// group was not blocked.
    ///
    /// It also ends the group's wait for its [rate](crate::JobQueueBuilder::rate_per_group), which
    /// can be long after the store's clock was set back. To end that wait for the jobs that have no
    /// group, call `queue.group("").resume()`. A custom store may not support that.
    pub async fn resume(&self) -> Result<bool, StoreError> {
        let command = Command::ResumeGroup(self.name.clone());
        if self.name.is_empty() {
            return Ok(self.queue.control(command).await? > 0);
        }
        self.control(command).await
    }

    /// Counts the group's jobs, and reports whether it is paused.
    pub async fn counts(&self) -> Result<GroupStatus, StoreError> {
        let found = self.queue.groups(GroupQuery::Named(self.name.clone())).await?.pop();
        found.ok_or_else(|| StoreError::refused("it returned no status for the group"))
    }

    /// Lists the group's waiting, delayed, running and dead jobs, in the order in which they were pushed.
    pub fn list(&self) -> List {
        List::new(&self.queue, Filter::Group { name: self.name.clone(), state: None })
    }

    /// [Cancels](JobQueue::cancel) all of the group's jobs, including dead ones, and returns how many there were.
    ///
    /// Jobs that wait behind another job with their key are cancelled first, so clearing a stuck
    /// key doesn't start them. Jobs that are ready may start during the call, unless you
    /// [pause](Self::pause) the group first. Jobs that are pushed during the call may or may not be
    /// cancelled.
    pub async fn cancel_all(&self) -> Result<usize, StoreError> {
        let mut cancelled = 0;
        for ids in self.cancellation_order().await?.chunks(MAX_BATCH) {
            cancelled += self.queue.cancel(ids.to_vec()).await?;
        }
        Ok(cancelled)
    }

    /// Returns the ids of all jobs, newest first. Those that may hold a key or a slot come last,
    /// because a delayed or requeued job can be older than the head of its key.
    async fn cancellation_order(&self) -> Result<Vec<String>, StoreError> {
        let GroupStatus { waiting, running, delayed, dead, .. } = self.counts().await?;
        // The oldest jobs are listed first, so this ends even while new ones keep coming.
        let mut left = waiting + running + delayed + dead;
        let mut holders = Vec::new();
        let mut others = Vec::new();
        let mut after = None;
        while left > 0 {
            let page = self.list().after(after).limit(MAX_LIMIT).await?;
            left = left.saturating_sub(page.jobs.len() as u64);
            for job in page.jobs {
                let is_scheduled = job.delay_reason == Some(DelayReason::Scheduled);
                match job.state {
                    JobState::Running | JobState::Delayed if !is_scheduled => holders.push(job.id),
                    _ => others.push(job.id),
                }
            }

            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(holders.into_iter().chain(others).rev().collect())
    }

    async fn control(&self, command: Command) -> Result<bool, StoreError> {
        check_group(&self.name)?;
        Ok(self.queue.control(command).await? > 0)
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queue = self.queue.info.name();
        f.debug_struct("Group").field("queue", &queue).field("name", &self.name).finish()
    }
}
