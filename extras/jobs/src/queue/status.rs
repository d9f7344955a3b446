//! The status of a job, decoded from a store's record.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;

use crate::format::attributes::Attributes;
use crate::format::{history, json, step_value};
use crate::store::{DelayReason, JobRecord, JobState, Priority, StoredStep};
use crate::{JobError, PastAttempt};

/// A store keeps progress in millionths.
pub(crate) const FULL_PROGRESS: f64 = 1e6;

/// The status of a job. See [`JobQueue::status`](crate::JobQueue::status).
///
/// A job that has ended may have only its id, state and result. In a [list](crate::JobQueue::list), the fields from
/// [`payload`](Self::payload) on are empty.
///
/// Ignoring a status causes a warning, because [`wait`](crate::JobQueue::wait) returns `Ok` even if the job is dead:
///
/// ```compile_fail
/// #[deny(unused_must_use)]
/// async fn export(exports: &mtaio_jobs::JobQueue<u64>) -> anyhow::Result<()> {
///     exports.wait("export 7").await?;
///     Ok(())
/// }
/// ```
///
/// [`into_result`](Self::into_result) turns that into an error:
///
/// ```
/// #[deny(unused_must_use)]
/// async fn export(exports: &mtaio_jobs::JobQueue<u64>) -> anyhow::Result<()> {
///     exports.wait("export 7").await?.into_result()?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "the job may be dead or cancelled: call `into_result`, or check `state`"]
#[non_exhaustive]
pub struct JobStatus {
    /// The id.
    pub id: String,
    /// The state.
    pub state: JobState,
    /// The key.
    pub key: Option<String>,
    /// The group.
    pub group: Option<String>,
    /// The priority.
    pub priority: Priority,
    /// How many attempts it has used since its latest step, including one that is running.
    pub attempts: u32,
    /// How long ago it was pushed.
    pub age: Option<Duration>,
    /// For a delayed job, the time until it is due.
    pub due_in: Option<Duration>,
    /// For a delayed job, why it is delayed. It may be unknown.
    pub delay_reason: Option<DelayReason>,
    /// For a dead job, the time since it died.
    pub dead_for: Option<Duration>,
    /// For a running job, the time since its attempt started.
    pub running_for: Option<Duration>,
    /// The latest [progress](crate::JobExt::set_progress), from 0 to 1.
    pub progress: Option<f64>,
    /// The error of the last attempt that failed.
    pub last_error: Option<String>,
    /// Whether the job was cancelled, and is still running or has yet to
    /// be [undone](crate::JobQueueBuilder::on_cancel).
    pub is_cancelling: bool,
    /// Whether the job is a failed run of a schedule that the next run has displaced.
    pub is_displaced: bool,
    /// Whether a [replacement](crate::Push::replace) waits for this job to end.
    pub has_successor: bool,
    /// Whether the job had a result that was [evicted](crate::JobQueueBuilder::max_result_bytes).
    pub is_result_evicted: bool,
    /// The encoded value.
    pub payload: Option<Vec<u8>>,
    /// The headers.
    pub headers: BTreeMap<String, String>,
    /// The job's own timeout.
    pub timeout: Option<Duration>,
    /// The completed steps and the sleeps that have begun, sorted by name.
    pub steps: Vec<StepStatus>,
    /// The cursor, as JSON.
    pub cursor_json: Option<String>,
    /// The last 10 attempts that have ended, oldest first, or fewer if their errors are long. Attempts that a shutdown
    /// released are left out. A dead job keeps its history, even when it is retried, and a job that has ended has none.
    pub history: Vec<PastAttempt>,
    /// The result, as JSON. [`result`](Self::result) decodes it.
    pub result_json: Option<String>,
}

/// The status of a job that has succeeded, which is safe to ignore. It dereferences to the [`JobStatus`].
#[derive(Clone, Debug, PartialEq)]
pub struct SucceededJob(JobStatus);

impl Deref for SucceededJob {
    type Target = JobStatus;

    fn deref(&self) -> &JobStatus {
        &self.0
    }
}

/// A stored [step](crate::JobExt::step) or [sleep](crate::JobExt::sleep).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepStatus {
    /// The name.
    pub name: String,
    /// For a step, its value as JSON.
    pub value_json: Option<String>,
    /// For a sleep, its wake time by the store's clock.
    pub wakes_at: Option<SystemTime>,
}

impl JobStatus {
    /// Returns the status if the job has succeeded. Call it after [`wait`](crate::JobQueue::wait).
    ///
    /// # Errors
    ///
    /// [`JobError::NotSucceeded`] in any other state, with the job's last error.
    pub fn into_result(self) -> Result<SucceededJob, JobError> {
        if self.state == JobState::Succeeded {
            return Ok(SucceededJob(self));
        }
        Err(JobError::NotSucceeded { id: self.id, state: self.state, last_error: self.last_error })
    }

    /// Decodes the [result](crate::JobExt::set_result). Returns `None` if the job has not succeeded, or set no result.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the result is not a `V`, or was evicted.
    pub fn result<V: DeserializeOwned>(&self) -> Result<Option<V>, JobError> {
        if self.is_result_evicted {
            return Err(JobError::ResultEvicted);
        }
        let decode = |text: &str| json::decode(|| "the result".to_owned(), text.as_bytes());
        self.result_json.as_deref().map(decode).transpose()
    }

    pub(crate) fn new(record: JobRecord) -> Self {
        let Attributes { timeout, headers, .. } =
            Attributes::decode(&record.attributes).unwrap_or_default();
        let mut steps: Vec<_> = record.steps.into_iter().map(StepStatus::new).collect();
        steps.sort_by(|a, b| a.name.cmp(&b.name));
        let cursor = steps.iter().position(|step| step.name == step_value::CURSOR);
        let cursor_json = cursor.and_then(|index| steps.remove(index).value_json);
        Self {
            id: record.id,
            state: record.state,
            key: record.key,
            group: record.group,
            priority: record.priority,
            attempts: record.attempts,
            age: record.age,
            due_in: record.due_in,
            delay_reason: record.delay_reason,
            dead_for: record.dead_for,
            running_for: record.running_for,
            progress: record.progress.map(|millionths| f64::from(millionths) / FULL_PROGRESS),
            last_error: record.last_error,
            is_cancelling: record.is_cancelling,
            is_displaced: record.is_displaced,
            has_successor: record.has_successor,
            is_result_evicted: record.is_result_evicted,
            payload: record.payload,
            headers,
            timeout,
            steps,
            cursor_json,
            history: history::decode(&record.history),
            result_json: record.result.as_deref().map(text),
        }
    }
}

impl StepStatus {
    fn new(StoredStep { name, value }: StoredStep) -> Self {
        let wakes_at = step_value::as_wake_time(&value)
            .and_then(|micros| SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(micros)));
        Self { name, value_json: step_value::as_json(&value).map(text), wakes_at }
    }
}

fn text(json: &[u8]) -> String {
    String::from_utf8_lossy(json).into_owned()
}
