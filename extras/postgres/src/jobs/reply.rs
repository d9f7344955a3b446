//! The replies that `sql/routines/jobs` writes.

use std::time::{Duration, SystemTime};

use mtaio_jobs::store::{
    self, Counts, DeadJob, DelayReason, GroupStatus, Hold, JobRecord, JobState, Priority, Pushed,
    StoreError, StoredStep,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub(super) fn decode<T: DeserializeOwned>(reply: Option<&[u8]>) -> Result<T, StoreError> {
    serde_json::from_slice(reply.unwrap_or(b"null"))
        .map_err(|error| StoreError::damaged(format!("can't read PostgreSQL's reply: {error}")))
}

#[derive(Deserialize)]
pub(super) struct Reply<T> {
    pub(super) value: T,
    pub(super) summary: Summary,
    /// How many commits have left work without notifying, if the call has armed wakeups.
    pub(super) silent_commits: Option<u64>,
}

/// The queue after a call.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct Summary {
    pub(super) version: u64,
    /// Whether the call has left pushes in the inbox, or overdue work.
    pub(super) has_backlog: bool,
    next_due: Option<Micros>,
    waiting: u64,
    running: u64,
    delayed: u64,
    dead: u64,
    remembered: u64,
    delay: Option<Micros>,
    is_paused: bool,
    groups: u64,
    blocked_groups: u64,
}

impl Summary {
    pub(super) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        counts.waiting = self.waiting;
        counts.running = self.running;
        counts.delayed = self.delayed;
        counts.dead = self.dead;
        counts.remembered = self.remembered;
        counts.delay = self.delay.map(Into::into);
        counts.is_paused = self.is_paused;
        counts.groups = self.groups;
        counts.blocked_groups = self.blocked_groups;
        counts
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.next_due.map(Into::into)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum PushResult {
    Pushed { is_new: bool, state: State },
    Rejected { full: Full },
}

impl PushResult {
    pub(super) fn with_counts(self, counts: Counts) -> Result<Pushed, StoreError> {
        match self {
            Self::Pushed { is_new, state } => {
                let mut pushed = Pushed::new(is_new, counts);
                pushed.state = state.into();
                Ok(pushed)
            }
            Self::Rejected { full } => Err(full.into()),
        }
    }
}

/// The limit that rejected a push.
#[derive(Deserialize)]
pub(super) struct Full {
    what: String,
    found: u64,
    limit: u64,
}

impl From<Full> for StoreError {
    fn from(Full { what, found, limit }: Full) -> Self {
        let others = ["dead jobs", "jobs in the group", "dead jobs in the group"];
        let what = others.into_iter().find(|name| *name == what).unwrap_or("jobs");
        Self::Full { what, found, limit }
    }
}

#[derive(Deserialize)]
pub(super) struct Take {
    pub(super) jobs: Vec<Started>,
    pub(super) overruled: Vec<(u64, HoldReply)>,
}

#[derive(Deserialize)]
pub(super) struct Started {
    id: Text,
    fence: u64,
    attempts: u64,
    key: Option<Text>,
    group_name: Text,
    priority: u8,
    pushed_at: Micros,
    age: Micros,
    waited: Option<Micros>,
    error: Option<Text>,
    was_interrupted: bool,
    was_postponed: Option<bool>,
    is_compensating: bool,
    is_displaced: bool,
    is_woken: bool,
    history: Option<Bytes>,
    payload: Bytes,
    attributes: Bytes,
    steps: Option<Vec<Step>>,
}

impl From<Started> for store::Started {
    fn from(job: Started) -> Self {
        let mut started = Self::new(job.fence, job.id.0, job.payload.0);
        started.attempt = attempts(job.attempts);
        started.key = job.key.map(|key| key.0);
        started.age = job.age.into();
        started.waited = job.waited.map(Into::into);
        // The push of a transaction counts as ready only once a call has read it from the inbox.
        started.may_have_waited_longer = true;
        started.last_error = job.error.map(|error| error.0);
        started.was_interrupted = job.was_interrupted;
        started.was_postponed = job.was_postponed;
        started.is_cancelled = job.is_compensating;
        started.is_displaced = job.is_displaced;
        started.is_woken = job.is_woken;
        started.history = job.history.unwrap_or_default().0;
        started.pushed_at = SystemTime::UNIX_EPOCH.checked_add(job.pushed_at.into());
        started.attributes = job.attributes.0;
        started.group = group(job.group_name);
        started.priority = priority(job.priority);
        started.steps = steps(job.steps);
        started
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum HoldReply {
    Held,
    Cancelled,
    Lost,
    Finished,
    Finishing,
}

impl From<HoldReply> for Hold {
    fn from(hold: HoldReply) -> Self {
        match hold {
            HoldReply::Held => Self::Held,
            HoldReply::Cancelled => Self::Cancelled,
            HoldReply::Lost => Self::Lost,
            HoldReply::Finished => Self::Finished,
            HoldReply::Finishing => Self::Finishing,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Page {
    pub(super) jobs: Vec<Record>,
    pub(super) next: Option<[i64; 2]>,
}

#[derive(Deserialize)]
pub(super) struct Record {
    id: Text,
    state: State,
    key: Option<Text>,
    group_name: Text,
    priority: u8,
    attempts: u64,
    age: Micros,
    due_in: Option<Micros>,
    delay_reason: Option<Reason>,
    dead_for: Option<Micros>,
    running_for: Option<Micros>,
    dead_number: Option<u64>,
    progress: Option<u32>,
    error: Option<Text>,
    is_cancelling: bool,
    is_displaced: bool,
    has_successor: bool,
    is_result_evicted: bool,
    payload: Option<Bytes>,
    attributes: Option<Bytes>,
    steps: Option<Vec<Step>>,
    history: Option<Bytes>,
    result: Option<Bytes>,
}

impl From<Record> for JobRecord {
    fn from(job: Record) -> Self {
        let mut record = Self::new(job.id.0, job.state.into());
        record.key = job.key.map(|key| key.0);
        record.group = group(job.group_name);
        record.priority = priority(job.priority);
        record.attempts = attempts(job.attempts);
        record.age = Some(job.age.into());
        record.due_in = job.due_in.map(Into::into);
        record.delay_reason = job.delay_reason.map(Into::into);
        record.dead_for = job.dead_for.map(Into::into);
        record.running_for = job.running_for.map(Into::into);
        record.progress = job.progress;
        record.last_error = job.error.map(|error| error.0);
        record.is_cancelling = job.is_cancelling;
        record.is_displaced = job.is_displaced;
        record.has_successor = job.has_successor;
        record.payload = job.payload.map(|payload| payload.0);
        record.attributes = job.attributes.unwrap_or_default().0;
        record.steps = steps(job.steps);
        record.history = job.history.unwrap_or_default().0;
        record.result = job.result.map(|result| result.0);
        record.is_result_evicted = job.is_result_evicted;
        record
    }
}

impl From<Record> for DeadJob {
    fn from(job: Record) -> Self {
        let (payload, error) = (job.payload.unwrap_or_default(), job.error.unwrap_or_default());
        let mut dead = Self::new(job.dead_number.unwrap_or(0), job.id.0, payload.0, error.0);
        dead.key = job.key.map(|key| key.0);
        dead.attempts = attempts(job.attempts);
        dead.age = job.age.into();
        dead
    }
}

#[derive(Deserialize)]
pub(super) struct Group {
    name: Text,
    waiting: u64,
    running: u64,
    delayed: u64,
    dead: u64,
    is_paused: bool,
    blocked_for: Option<Micros>,
}

impl From<Group> for GroupStatus {
    fn from(group: Group) -> Self {
        let mut status = Self::default();
        status.name = group.name.0;
        status.waiting = group.waiting;
        status.running = group.running;
        status.delayed = group.delayed;
        status.dead = group.dead;
        status.is_paused = group.is_paused;
        status.blocked_for = group.blocked_for.map(Into::into);
        status
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Waiting,
    Delayed,
    Running,
    Dead,
    Succeeded,
    Cancelled,
}

impl From<State> for JobState {
    fn from(state: State) -> Self {
        match state {
            State::Waiting => Self::Waiting,
            State::Delayed => Self::Delayed,
            State::Running => Self::Running,
            State::Dead => Self::Dead,
            State::Succeeded => Self::Succeeded,
            State::Cancelled => Self::Cancelled,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    Scheduled,
    AwaitingRetry,
    Snoozed,
    Sleeping,
}

impl From<Reason> for DelayReason {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Scheduled => Self::Scheduled,
            Reason::AwaitingRetry => Self::AwaitingRetry,
            Reason::Snoozed => Self::Snoozed,
            Reason::Sleeping => Self::Sleeping,
        }
    }
}

#[derive(Deserialize)]
struct Step {
    name: Text,
    value: Bytes,
}

fn steps(steps: Option<Vec<Step>>) -> Vec<StoredStep> {
    steps.into_iter().flatten().map(|step| StoredStep::new(step.name.0, step.value.0)).collect()
}

fn group(name: Text) -> Option<String> {
    Some(name.0).filter(|name| !name.is_empty())
}

const fn priority(number: u8) -> Priority {
    match number {
        1 => Priority::Low,
        3 => Priority::High,
        _ => Priority::Normal,
    }
}

fn attempts(count: u64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

/// It is negative if the server's clock was set back, or a job is overdue.
#[derive(Clone, Copy, Deserialize)]
struct Micros(i64);

impl From<Micros> for Duration {
    fn from(micros: Micros) -> Self {
        Self::from_micros(micros.0.try_into().unwrap_or(0))
    }
}

/// Bytes in PostgreSQL's hex format.
#[derive(Default, Deserialize)]
#[serde(try_from = "String")]
struct Bytes(Vec<u8>);

impl TryFrom<String> for Bytes {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let byte = |pair: &[u8]| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8);
        let digits = text.strip_prefix("\\x").map(str::as_bytes);
        let bytes = digits.and_then(|digits| digits.chunks(2).map(byte).collect());
        bytes.map(Self).ok_or("expected bytes in the hex format")
    }
}

/// UTF-8 in PostgreSQL's hex format.
#[derive(Default, Deserialize)]
#[serde(try_from = "Bytes")]
pub(super) struct Text(pub(super) String);

impl TryFrom<Bytes> for Text {
    type Error = std::string::FromUtf8Error;

    fn try_from(bytes: Bytes) -> Result<Self, Self::Error> {
        String::from_utf8(bytes.0).map(Self)
    }
}
