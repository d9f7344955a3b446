//! A job on its way through a store: pushed, taken, dead and counted.

use std::time::{Duration, SystemTime};

#[cfg(doc)]
use super::{End, JobStore};
use super::{Hold, Priority, Replace, StoredStep};

/// A job for [`JobStore::push`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewJob {
    /// Identifies the job in its queue: 1 to 200 bytes.
    pub id: String,
    /// Jobs with the same key run one at a time, in order: 1 to 200 bytes.
    pub key: Option<String>,
    /// The encoded job.
    pub payload: Vec<u8>,
    /// How long it waits before it is due, by the store's wall clock.
    pub delay: Duration,
    /// The due time, if the job was pushed with one. A store should prefer it to `delay`, which only approximates it, so
    /// that jobs with the same due time keep their order.
    pub at: Option<SystemTime>,
    /// How long the id is remembered after the job has ended.
    pub remember: Duration,
    /// The job's headers and timeout, which only the queue interprets.
    pub attributes: Vec<u8>,
    /// Whether it replaces the job that holds its id.
    pub replace: Option<Replace>,
    /// The group with which it shares the workers: 1 to 200 bytes.
    pub group: Option<String>,
    /// The priority.
    pub priority: Priority,
}

impl NewJob {
    /// Creates a job without a key that is due immediately. Its id is remembered for a day.
    pub fn new(id: impl Into<String>, payload: impl Into<Vec<u8>>) -> Self {
        let day = Duration::from_hours(24);
        let id = id.into();
        Self {
            id,
            key: None,
            payload: payload.into(),
            delay: Duration::ZERO,
            at: None,
            remember: day,
            attributes: Vec::new(),
            replace: None,
            group: None,
            priority: Priority::Normal,
        }
    }
}

/// The result of [`JobStore::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pushed {
    /// Whether the job was stored. `false` if its id was taken.
    pub is_new: bool,
    /// The state of the job that holds the id.
    pub state: JobState,
    /// The counts after this call.
    pub counts: Counts,
}

impl Pushed {
    /// Creates the result of a push, with an [unknown](JobState::Unknown) state.
    pub const fn new(is_new: bool, counts: Counts) -> Self {
        Self { is_new, state: JobState::Unknown, counts }
    }
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// It is due, and waits for a worker, for its group or for an earlier job with the same key.
    Waiting,
    /// It is not due yet, because it was pushed with a delay, awaits a retry, was snoozed or sleeps.
    Delayed,
    /// A worker has taken it.
    Running,
    /// It returned `GiveUp`, ran out of attempts, failed or snoozed past `max_age`, expired, or was
    /// displaced by its schedule. It stays until you retry or remove it.
    Dead,
    /// It succeeded, and its id is still remembered.
    Succeeded,
    /// It was cancelled or removed, and its id is still remembered.
    Cancelled,
    /// It succeeded or was removed, and the store didn't record which. Its id is still remembered.
    Ended,
    /// No job has this id, or its id has been forgotten.
    Unknown,
}

impl JobState {
    /// Returns whether the job will not run again by itself: it is neither waiting, delayed nor running.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Waiting | Self::Delayed | Self::Running)
    }
}

/// Why a job is [delayed](JobState::Delayed).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DelayReason {
    /// It was pushed with a delay or a due time, and has never run.
    Scheduled,
    /// Its last attempt failed or was interrupted.
    AwaitingRetry,
    /// It was [snoozed](crate::JobExt::snooze).
    Snoozed,
    /// It [sleeps](crate::JobExt::sleep).
    Sleeping,
}

/// The result of [`JobStore::take`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Taken {
    /// The jobs, which are now running.
    pub jobs: Vec<Started>,
    /// How long until the next delayed job is due, the next lease ends or the next group may run again, if that is known.
    /// Zero if more jobs can be taken now. Jobs that wait because of a pause or a cap must not make it zero.
    pub next_due: Option<Duration>,
    /// The queue version to pass to [`JobStore::wait`].
    pub version: u64,
    /// The counts after this call.
    pub counts: Counts,
    /// The fencing tokens of the outcomes that did not take effect as reported, each with the reason.
    ///
    /// | reason | meaning |
    /// | --- | --- |
    /// | [`Hold::Cancelled`] | the job has ended as cancelled, or has started to compensate |
    /// | [`Hold::Finished`] | the outcome is not a success, but the attempt had already finished its job |
    /// | [`Hold::Lost`] | the outcome was ignored |
    pub overruled: Vec<(u64, Hold)>,
    /// Whether [`JobStore::wait`] returns within about 10 s of any change to the queue. While it has
    /// no jobs, idle workers then take once a minute, instead of every 10 s.
    #[doc(hidden)]
    pub is_watched: bool,
}

impl Taken {
    /// Creates a result containing `jobs`, with [`version`](Self::version) 0 and no [`next_due`](Self::next_due).
    pub const fn new(jobs: Vec<Started>, counts: Counts) -> Self {
        Self { jobs, next_due: None, version: 0, counts, overruled: Vec::new(), is_watched: false }
    }
}

/// A job that was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Started {
    /// The fencing token, which is greater than every earlier attempt's in the queue.
    pub fence: u64,
    /// The number of this attempt, from 1. Attempts that were [released](End::GivenBack),
    /// [postponed](End::Postponed) or [snoozed](End::Snoozed) don't count.
    pub attempt: u32,
    /// The id.
    pub id: String,
    /// The key.
    pub key: Option<String>,
    /// The encoded job.
    pub payload: Vec<u8>,
    /// How long ago it was pushed, by the store's wall clock.
    pub age: Duration,
    /// How long it had been ready to be taken, if the store knows. Delays and earlier jobs with its key don't count.
    pub waited: Option<Duration>,
    /// Whether [`waited`](Self::waited) may leave out a long time in which no worker called the
    /// store, as when pushes stay in an inbox until the next take.
    pub may_have_waited_longer: bool,
    /// The error of the last attempt.
    pub last_error: Option<String>,
    /// Whether the previous attempt lost its lease without an outcome, which may mean that the job crashed its process.
    pub was_interrupted: bool,
    /// The push time, exactly the same in all attempts. It distinguishes the job from earlier ones with the same id.
    /// A store must set it, or steps and sleeps fail.
    pub pushed_at: Option<SystemTime>,
    /// The [attributes](NewJob::attributes).
    pub attributes: Vec<u8>,
    /// The group.
    pub group: Option<String>,
    /// The priority.
    pub priority: Priority,
    /// The steps that earlier attempts have stored, in any order.
    pub steps: Vec<StoredStep>,
    /// Whether [`last_error`](Self::last_error) is the reason of an [`End::Postponed`]. `None` if there is no error, or the
    /// store doesn't know.
    pub was_postponed: Option<bool>,
    /// Whether the job was cancelled, and runs to [compensate](super::Command::Cancel).
    pub is_cancelled: bool,
    /// Whether the job was [displaced](super::Command::Displace), so that the worker makes it a dead job.
    pub is_displaced: bool,
    /// Whether [`RunNow`](super::Command::RunNow) has ended the job's sleep.
    pub is_woken: bool,
    /// The latest [history](End::history) that an outcome has stored.
    pub history: Vec<u8>,
}

impl Started {
    /// Creates the first attempt of a job without a key that was pushed just now.
    pub fn new(fence: u64, id: impl Into<String>, payload: impl Into<Vec<u8>>) -> Self {
        Self {
            fence,
            attempt: 1,
            id: id.into(),
            key: None,
            payload: payload.into(),
            age: Duration::ZERO,
            waited: None,
            may_have_waited_longer: false,
            last_error: None,
            was_interrupted: false,
            pushed_at: None,
            attributes: Vec::new(),
            group: None,
            priority: Priority::Normal,
            steps: Vec::new(),
            was_postponed: None,
            is_cancelled: false,
            is_displaced: false,
            is_woken: false,
            history: Vec::new(),
        }
    }
}

/// A job that failed permanently or ran out of attempts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadJob {
    /// Its position among the dead jobs, for the next page of [`JobStore::dead`].
    pub number: u64,
    /// The id.
    pub id: String,
    /// The key.
    pub key: Option<String>,
    /// The encoded job.
    pub payload: Vec<u8>,
    /// How many attempts it had.
    pub attempts: u32,
    /// The last error.
    pub error: String,
    /// How long ago it was pushed.
    pub age: Duration,
}

impl DeadJob {
    /// Creates a job without a key that was pushed just now, and died after one attempt.
    pub fn new(
        number: u64,
        id: impl Into<String>,
        payload: impl Into<Vec<u8>>,
        error: impl Into<String>,
    ) -> Self {
        Self {
            number,
            id: id.into(),
            key: None,
            payload: payload.into(),
            attempts: 1,
            error: error.into(),
            age: Duration::ZERO,
        }
    }
}

/// The number of jobs in each state in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Due, and not taken yet. This includes jobs that wait for an earlier one with the same key.
    pub waiting: u64,
    /// Taken.
    pub running: u64,
    /// Not due yet, after a push with a delay or a failed attempt.
    pub delayed: u64,
    /// Dead.
    pub dead: u64,
    /// Finished jobs whose ids are still kept for deduplication.
    pub remembered: u64,
    /// How long the next job has been ready to run; with several priorities, the longest such time. `None` if there is none.
    /// Jobs of blocked groups are ignored.
    pub delay: Option<Duration>,
    /// Whether the server may evict jobs when its memory is full, as Redis does under an
    /// `allkeys-*` policy. It can take a few minutes until this shows a change of the policy.
    pub may_be_evicted: bool,
    /// Whether the store can't rule out that its server evicts jobs, as when a Redis user is not allowed to run `INFO`.
    pub is_eviction_unknown: bool,
    /// Whether the queue is paused.
    pub is_paused: bool,
    /// How many groups have jobs, including dead ones. Jobs without a group are not counted as a group.
    pub groups: u64,
    /// How many groups are paused or wait for their "not before" time.
    pub blocked_groups: u64,
}

impl Counts {
    /// Returns the number of jobs, excluding dead ones.
    pub const fn jobs(&self) -> u64 {
        self.waiting + self.running + self.delayed
    }
}
