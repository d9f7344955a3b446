//! Looking up jobs.

use std::time::Duration;

use super::{DelayReason, JobState, Priority, StoredStep};

/// How much of a [`JobRecord`] the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Without the payload, attributes, steps, history and result.
    Summary,
    /// Everything.
    Full,
}

/// A job's stored state. The queue decodes it into a [`JobStatus`](crate::JobStatus).
///
/// For a job that has ended, only the id, the state and the result are required, and the payload is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRecord {
    /// The id.
    pub id: String,
    /// The state. A job that was removed while it runs is already [`Cancelled`](JobState::Cancelled).
    pub state: JobState,
    /// The key.
    pub key: Option<String>,
    /// The group.
    pub group: Option<String>,
    /// The priority.
    pub priority: Priority,
    /// How many attempts it has used, including one that is running.
    pub attempts: u32,
    /// How long ago it was pushed.
    pub age: Option<Duration>,
    /// For a delayed job, the time until it is due.
    pub due_in: Option<Duration>,
    /// For a delayed job, why it is delayed. It may be unknown.
    pub delay_reason: Option<DelayReason>,
    /// For a dead job, the time since it died. If that time is unknown, this counts from its last attempt's
    /// start or from its push.
    pub dead_for: Option<Duration>,
    /// For a running job, the time since its attempt started.
    pub running_for: Option<Duration>,
    /// The progress in millionths.
    pub progress: Option<u32>,
    /// The error of the last attempt that failed.
    pub last_error: Option<String>,
    /// Whether the job was [cancelled](super::Command::Cancel), and is running or compensates.
    pub is_cancelling: bool,
    /// Whether the job was [displaced](super::Command::Displace).
    pub is_displaced: bool,
    /// Whether the job has a [successor](super::Replace).
    pub has_successor: bool,
    /// The encoded job.
    pub payload: Option<Vec<u8>>,
    /// The [attributes](super::NewJob::attributes).
    pub attributes: Vec<u8>,
    /// The steps, in any order.
    pub steps: Vec<StoredStep>,
    /// The [history](super::End::history).
    pub history: Vec<u8>,
    /// The [result](super::End::Succeeded).
    pub result: Option<Vec<u8>>,
    /// Whether the job had a result that was evicted because of
    /// [`max_result_bytes`](super::QueueInfo::max_result_bytes).
    pub is_result_evicted: bool,
}

impl JobRecord {
    /// Creates a record that has only an id and a state.
    pub fn new(id: impl Into<String>, state: JobState) -> Self {
        Self {
            id: id.into(),
            state,
            key: None,
            group: None,
            priority: Priority::Normal,
            attempts: 0,
            age: None,
            due_in: None,
            delay_reason: None,
            dead_for: None,
            running_for: None,
            progress: None,
            last_error: None,
            is_cancelling: false,
            is_displaced: false,
            has_successor: false,
            payload: None,
            attributes: Vec::new(),
            steps: Vec::new(),
            history: Vec::new(),
            result: None,
            is_result_evicted: false,
        }
    }
}

/// The jobs that [`JobStore::list`](super::JobStore::list) returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// The jobs in this state. Delayed jobs are listed by due time, and dead jobs in the order in which they died.
    State(JobState),
    /// The jobs of a group that have not ended, including dead ones, in the order in which they were pushed.
    Group {
        /// The group.
        name: String,
        /// Only the jobs in this state.
        state: Option<JobState>,
    },
}

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordPage {
    /// [Summaries](Detail::Summary) of the jobs. There may be few or none even if more pages follow.
    pub jobs: Vec<JobRecord>,
    /// The cursor for the next page: up to 2,000 ASCII letters, digits, `-` and `.`. `None` on the last page.
    pub next: Option<String>,
}
