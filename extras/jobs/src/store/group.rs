//! Groups and priorities: which job runs next.

use std::time::Duration;

/// How urgent a job is. It never lets a job overtake an earlier one with the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Priority {
    /// Runs after the other jobs.
    Low,
    /// The default.
    #[default]
    Normal,
    /// Runs before the other jobs.
    High,
}

/// The caps and limits of groups and priorities. Jobs without a group form one more group, to which
/// they apply as well.
///
/// A call applies the limits in its own [`QueueInfo`](super::QueueInfo) to the jobs of all instances. A store may keep a
/// copy for callers that have none, as PostgreSQL does for pushes from SQL.
///
/// # Which job is taken next
///
/// Nothing is taken while the queue is paused or has [`max_running`](Self::max_running) running jobs. Otherwise:
///
/// 1. A group is *eligible* at a priority if it has a ready job of that priority, is not paused, is below
///    [`max_running_per_group`](Self::max_running_per_group), and its ["not before" time](GroupRate) has come.
/// 2. The *next job* of a priority belongs to the eligible group with the fewest running jobs of all priorities. Ties take
///    turns: a group that was served, or has just become eligible, goes behind the others. Within a group, the job that
///    became ready first is next.
/// 3. The candidates are the highest priority that has a next job, and each lower one whose next job has been ready for
///    [`max_priority_wait`](Self::max_priority_wait) and that has not used up its
///    [quota](super::QueueInfo::overdue_quota). The candidate that was served least recently wins; among those never
///    served, the highest. So a backlog at one priority starves no other.
///
/// The cost of a take must not grow with the jobs of groups that are not eligible. A group without jobs takes no space,
/// unless it is paused or its "not before" time still matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupLimits {
    /// How many jobs of the queue may run concurrently.
    pub max_running: Option<u64>,
    /// How many jobs of one group may run concurrently.
    pub max_running_per_group: Option<u64>,
    /// How many jobs of one group may be waiting, running or delayed. Further pushes fail with
    /// [`Full`](super::StoreError::Full) and `jobs in the group`.
    pub max_jobs_per_group: Option<u64>,
    /// The number of dead jobs at which a group rejects pushes, with `dead jobs in the group`.
    ///
    /// If it is set, one group's dead jobs must not reject the pushes of the others. The queue's limit on dead jobs is then
    /// `max_dead` plus whatever its other jobs leave of `max_jobs`.
    pub max_dead_per_group: Option<u64>,
    /// How often the attempts of one group may start.
    pub rate_per_group: Option<GroupRate>,
    /// How long the next job of a lower priority waits before it competes with higher ones.
    pub max_priority_wait: Duration,
}

impl Default for GroupLimits {
    fn default() -> Self {
        Self {
            max_running: None,
            max_running_per_group: None,
            max_jobs_per_group: None,
            max_dead_per_group: None,
            rate_per_group: None,
            max_priority_wait: Duration::from_mins(1),
        }
    }
}

/// A rate at which the attempts of one group start.
///
/// Each group has a "not before" time, by the store's wall clock with a precision of a microsecond. Taking a job sets it to
/// `max(not_before, now - (burst - 1) * interval) + interval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupRate {
    /// The average time between two attempts: 1 µs to a day.
    pub interval: Duration,
    /// How many attempts an idle group may start together: 1 to 1,000,000.
    pub burst: u32,
}

/// The groups that [`JobStore::groups`](super::JobStore::groups) returns. A store returns an error for a query that it
/// doesn't know.
///
/// The cost must not grow with the number of groups. Jobs without a group are never reported.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupQuery {
    /// Exactly this group, even if it has no jobs.
    Named(String),
    /// Up to this many groups that have jobs, those with the most first. Dead jobs count.
    Busiest(usize),
    /// Up to this many groups that are paused or wait for their "not before" time, in any order.
    Blocked(usize),
}

/// The state of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The name.
    pub name: String,
    /// Jobs that are due and not taken yet. While a backlog of delayed jobs comes due, some may still count as delayed.
    pub waiting: u64,
    /// Jobs that are taken.
    pub running: u64,
    /// Jobs that are not due yet.
    pub delayed: u64,
    /// Dead jobs.
    pub dead: u64,
    /// Whether the group is paused until it is resumed.
    pub is_paused: bool,
    /// How long it still has to wait, because of a timed pause or its rate.
    pub blocked_for: Option<Duration>,
}
