//! The requests that `sql/routines/jobs` reads.

use std::time::{Duration, SystemTime};

use mtaio_jobs::store::{
    Command, Condition, DelayReason, End, Ended, Filter, GroupQuery, JobState, NewJob, Priority,
    QueueInfo, StoreError, Update,
};
use serde_json::{Value, json};

/// Durations are capped at this.
const CENTURY: Duration = Duration::from_hours(36_525 * 24);

/// Limits are capped at this, so that the server can add them without overflow.
const MAX_NUMBER: u64 = i64::MAX as u64 / 4;

/// A `jsonb` value has at most 256 MiB, and a byte takes two hex digits.
const MAX_JOB_SIZE: usize = 64 << 20;

/// The queue's name and the settings that the server stores, which are part of every request. Pushes share a call if
/// these are equal, so a value that holds for one call only belongs to that request.
pub(super) fn queue(queue: &QueueInfo) -> Value {
    let limits = queue.group_limits();
    let rate = limits.rate_per_group;
    let window =
        rate.map(|rate| micros(rate.interval).saturating_mul(rate.burst.saturating_sub(1).into()));
    json!({
        "queue": hex(queue.name()),
        "settings": {
            "lease": micros(queue.lease()),
            "max_jobs": number(queue.max_jobs()),
            "max_dead": number(queue.max_dead()),
            "max_remembered": number(queue.max_remembered()),
            "max_result_bytes": number(queue.max_result_bytes()),
            "max_running": limits.max_running.map(number),
            "max_running_per_group": limits.max_running_per_group.map(number),
            "max_jobs_per_group": limits.max_jobs_per_group.map(number),
            "max_dead_per_group": limits.max_dead_per_group.map(number),
            "rate_interval": rate.map(|rate| micros(rate.interval)),
            "rate_window": window.map(number),
            "max_priority_wait": micros(limits.max_priority_wait),
        },
    })
}

/// An operation with its arguments.
pub(super) struct Request(Value);

impl Request {
    /// A request whose reply must wait for the disk even if it changes nothing.
    fn write(op: &str) -> Self {
        Self(json!({ "op": op, "is_write": true }))
    }

    fn read(op: &str) -> Self {
        Self(json!({ "op": op, "is_write": false }))
    }

    fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0[name] = value.into();
        self
    }

    /// Names the jobs that the request is about. The server first admits them from the inbox.
    fn with_ids(self, ids: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        self.with("ids", Value::from_iter(ids.into_iter().map(hex)))
    }

    fn with_condition(self, condition: Condition) -> Result<Self, StoreError> {
        let reason = condition.delay_reason.map(reason_name).transpose()?;
        Ok(self.with("state", state_name(condition.state)).with("reason", reason))
    }

    pub(super) fn encode(self, info: &QueueInfo) -> Vec<u8> {
        let mut queue = queue(info);
        let request =
            self.with("queue", queue["queue"].take()).with("settings", queue["settings"].take());
        request.0.to_string().into_bytes()
    }

    pub(super) fn is_push(&self) -> bool {
        self.0["op"] == "push"
    }

    /// Asks the call to arm wakeups again.
    pub(super) fn rearming(self) -> Self {
        self.with("rearms", true)
    }

    pub(super) fn counts() -> Self {
        Self::read("counts")
    }

    /// Pushes the jobs of several callers.
    pub(super) fn push<'a>(callers: impl Iterator<Item = &'a [NewJob]> + Clone) -> Self {
        let ids = callers.clone().flatten().map(|job| &job.id);
        let jobs = callers.enumerate().flat_map(|(caller, jobs)| {
            jobs.iter().map(move |job| {
                let mut job = new_job(job);
                job["caller"] = caller.into();
                job
            })
        });
        Self::write("push").with("jobs", Value::from_iter(jobs)).with_ids(ids)
    }

    pub(super) fn take(
        queue: &QueueInfo,
        ended: &[Ended],
        limit: usize,
    ) -> Result<Self, StoreError> {
        let outcomes = ended.iter().map(outcome).collect::<Result<Value, _>>()?;
        let quotas = [Priority::Low, Priority::Normal, Priority::High]
            .map(|priority| queue.overdue_quota(priority).map(number));
        let request = if ended.is_empty() { Self::read("take") } else { Self::write("take") };
        Ok(request
            .with("outcomes", outcomes)
            .with("limit", page_size(limit))
            .with("overdue_quotas", quotas.as_slice())
            .with("wants_overruled", true))
    }

    pub(super) fn update(queue: &QueueInfo, updates: &[Update]) -> Self {
        let updates = updates.iter().map(|update| {
            let steps = update.steps.iter();
            let steps =
                steps.map(|step| json!({ "name": hex(&step.name), "value": hex(&step.value) }));
            json!({
                "id": hex(&update.start.id),
                "fence": number(update.start.fence),
                "renews": update.renews,
                "progress": update.progress.map(|millionths| millionths.min(1_000_000)),
                "steps": Value::from_iter(steps),
                "is_last": update.is_last,
            })
        });
        // An update that stores anything writes, even when it is retried.
        Self::read("update")
            .with("updates", Value::from_iter(updates))
            .with("compensates", queue.compensates())
    }

    pub(super) fn retry(ids: &[String]) -> Self {
        Self::write("retry").with_ids(ids)
    }

    pub(super) fn remove(ids: &[String]) -> Self {
        Self::write("remove").with_ids(ids)
    }

    pub(super) fn control(queue: &QueueInfo, command: &Command) -> Result<Self, StoreError> {
        let on_group = |op, name| Self::write(op).with("group_name", hex(name));
        Ok(match command {
            Command::Pause => Self::write("pause"),
            Command::Resume => Self::write("resume"),
            Command::Cancel(ids) => {
                Self::write("cancel").with_ids(ids).with("compensates", queue.compensates())
            }
            Command::CancelIf(ids, condition) => Self::write("cancel_if")
                .with_ids(ids)
                .with_condition(*condition)?
                .with("compensates", queue.compensates()),
            Command::RemoveIf(ids, condition) => {
                Self::write("remove_if").with_ids(ids).with_condition(*condition)?
            }
            Command::Restart(ids) => Self::write("restart").with_ids(ids),
            Command::PauseGroup(name) => on_group("pause_group", name),
            Command::DelayGroup(name, delay) => {
                on_group("delay_group", name).with("delay", micros(*delay))
            }
            Command::ResumeGroup(name) => on_group("resume_group", name),
            Command::Displace(ids) => Self::write("displace").with_ids(ids),
            Command::RemoveDead(ids) => Self::write("remove_dead").with_ids(ids),
            Command::RunNow(ids, reason) => {
                let reason = reason.map(reason_name).transpose()?;
                Self::write("run_now").with_ids(ids).with("reason", reason)
            }
            _ => return Err(unknown("command")),
        })
    }

    pub(super) fn find(ids: &[String], is_full: bool) -> Self {
        Self::read("find").with_ids(ids).with("is_full", is_full)
    }

    /// Another call's changes are visible before they are durable. A write's reply waits for them.
    pub(super) fn find_durable(ids: &[String], is_full: bool) -> Self {
        Self::write("find").with_ids(ids).with("is_full", is_full)
    }

    /// Returns `None` if no job can match.
    pub(super) fn list(filter: &Filter, after: [i64; 2], limit: usize) -> Option<Self> {
        let (group, state) = match filter {
            Filter::State(state) => (None, Some(state_name(*state)?)),
            Filter::Group { name, state: None } => (Some(name), None),
            Filter::Group { name, state: Some(state) } => (Some(name), Some(state_name(*state)?)),
        };
        let page = Self::page(after, limit.max(1)).with("is_full", false);
        Some(page.with("group_name", group.map(hex)).with("state", state))
    }

    pub(super) fn dead(after: u64, limit: usize) -> Self {
        let after = [number(after) as i64, i64::MAX];
        Self::page(after, limit).with("is_full", true).with("state", "dead")
    }

    fn page(after: [i64; 2], limit: usize) -> Self {
        Self::read("list").with("after", after.as_slice()).with("limit", page_size(limit))
    }

    pub(super) fn groups(query: &GroupQuery) -> Result<Self, StoreError> {
        Ok(match query {
            GroupQuery::Named(name) => Self::read("named_group").with("group_name", hex(name)),
            GroupQuery::Busiest(n) => Self::read("busiest_groups").with("limit", page_size(*n)),
            GroupQuery::Blocked(n) => Self::read("blocked_groups").with("limit", page_size(*n)),
            _ => return Err(unknown("group query")),
        })
    }
}

pub(super) fn size(job: &NewJob) -> usize {
    job.payload.len() + job.attributes.len()
}

pub(super) fn check_size(job: &NewJob) -> Result<(), StoreError> {
    match size(job) {
        ..=MAX_JOB_SIZE => Ok(()),
        size => Err(StoreError::refused(format!(
            "the job has {size} bytes, expected {MAX_JOB_SIZE} or less"
        ))),
    }
}

pub(super) fn new_job(job: &NewJob) -> Value {
    let priority = match job.priority {
        Priority::Low => 1,
        Priority::Normal => 2,
        Priority::High => 3,
    };
    let since_1970 = |at: SystemTime| at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    json!({
        "id": hex(&job.id),
        "key": job.key.as_ref().map(hex),
        "group_name": hex(job.group.as_deref().unwrap_or_default()),
        "priority": priority,
        "size": size(job),
        "remember": micros(job.remember),
        "replaces": job.replace.is_some(),
        "max_postponement": job.replace.and_then(|replace| replace.max_postponement).map(micros),
        // The year 2970 is as good as never.
        "due_at": job.at.map(|at| since_1970(at).min(CENTURY * 10).as_micros() as u64),
        "delay": micros(job.delay),
        "payload": hex(&job.payload),
        "attributes": hex(&job.attributes),
    })
}

fn outcome(Ended { start, end, .. }: &Ended) -> Result<Value, StoreError> {
    let (kind, delay, error, result) = match end {
        End::Finished => ("succeeded", None, None, None),
        End::Succeeded { result, .. } => ("succeeded", None, None, Some(result)),
        End::Failed { retry_after, error, .. } => ("failed", Some(*retry_after), Some(error), None),
        End::Postponed { delay, reason, .. } => ("postponed", Some(*delay), Some(reason), None),
        End::Snoozed { delay, is_sleep: true, .. } => ("sleeping", Some(*delay), None, None),
        End::Snoozed { delay, .. } => ("snoozing", Some(*delay), None, None),
        End::GivenUp { error, .. } => ("dead", None, Some(error), None),
        End::GivenBack => ("released", None, None, None),
        _ => return Err(unknown("outcome")),
    };
    let history = Some(end.history()).filter(|history| !history.is_empty());
    let is_over_limit = matches!(end, End::GivenUp { is_over_limit: true, .. });
    let fields: [(_, Value); 8] = [
        ("id", hex(&start.id).into()),
        ("fence", number(start.fence).into()),
        ("kind", kind.into()),
        ("delay", delay.map(micros).into()),
        ("error", error.map(hex).into()),
        ("result", result.map(hex).into()),
        ("history", history.map(hex).into()),
        ("is_over_limit", is_over_limit.then_some(true).into()),
    ];
    // Even a null takes the server time to parse.
    Ok(fields.into_iter().filter(|(_, value)| !value.is_null()).collect())
}

fn reason_name(reason: DelayReason) -> Result<&'static str, StoreError> {
    Ok(match reason {
        DelayReason::Scheduled => "scheduled",
        DelayReason::AwaitingRetry => "awaiting_retry",
        DelayReason::Snoozed => "snoozed",
        DelayReason::Sleeping => "sleeping",
        _ => return Err(unknown("reason for a delay")),
    })
}

const fn state_name(state: JobState) -> Option<&'static str> {
    Some(match state {
        JobState::Waiting => "waiting",
        JobState::Delayed => "delayed",
        JobState::Running => "running",
        JobState::Dead => "dead",
        JobState::Succeeded => "succeeded",
        JobState::Cancelled => "cancelled",
        _ => return None,
    })
}

fn unknown(what: &str) -> StoreError {
    StoreError::refused(format!("this release of mtaio-postgres doesn't support this {what}"))
}

/// Encodes bytes in PostgreSQL's hex format.
pub(super) fn hex(bytes: impl AsRef<[u8]>) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let bytes = bytes.as_ref();
    let mut text = String::with_capacity(2 + 2 * bytes.len());
    text.push_str("\\x");
    for byte in bytes {
        text.push(DIGITS[usize::from(byte >> 4)].into());
        text.push(DIGITS[usize::from(byte & 0xF)].into());
    }
    text
}

/// Rounds up, so that nothing is due early.
fn micros(duration: Duration) -> u64 {
    duration.min(CENTURY).as_nanos().div_ceil(1_000) as u64
}

pub(super) fn number(value: u64) -> u64 {
    value.min(MAX_NUMBER)
}

fn page_size(limit: usize) -> usize {
    limit.min(1_000)
}
