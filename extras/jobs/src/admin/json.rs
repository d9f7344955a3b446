//! The JSON of queues, groups and jobs. The keys are public API: see `json.md`.

use std::fmt::Write;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::reply::Failure;
use crate::queue::Shared;
use crate::select::Action;
use crate::store::{Counts, QueueInfo, StoreError};
use crate::sync::lock;
use crate::{
    AttemptOutcome, DelayReason, ErrorCount, ErrorSummary, GroupStatus, JobState, JobStatus,
    PastAttempt, Priority, StepStatus,
};

/// How many bytes of a payload, a result or a step's value are shown.
const MAX_CONTENT: usize = 64 << 10;

pub(super) const fn state_name(state: JobState) -> &'static str {
    match state {
        JobState::Waiting => "waiting",
        JobState::Delayed => "delayed",
        JobState::Running => "running",
        JobState::Dead => "dead",
        JobState::Succeeded => "succeeded",
        JobState::Cancelled => "cancelled",
        JobState::Ended => "ended",
        JobState::Unknown => "unknown",
    }
}

pub(super) const fn delay_reason_name(reason: DelayReason) -> &'static str {
    match reason {
        DelayReason::Scheduled => "scheduled",
        DelayReason::AwaitingRetry => "awaiting_retry",
        DelayReason::Snoozed => "snoozed",
        DelayReason::Sleeping => "sleeping",
    }
}

pub(super) const fn bulk_action_name(action: Action) -> &'static str {
    match action {
        Action::Retry => "retry",
        Action::Cancel => "cancel",
        Action::Remove => "remove",
        Action::RunNow => "run_now",
    }
}

const fn outcome_name(outcome: AttemptOutcome) -> &'static str {
    match outcome {
        AttemptOutcome::Failed => "failed",
        AttemptOutcome::Snoozed => "snoozed",
        AttemptOutcome::Slept => "slept",
        AttemptOutcome::Interrupted => "interrupted",
    }
}

const fn priority_name(priority: Priority) -> &'static str {
    match priority {
        Priority::Low => "low",
        Priority::Normal => "normal",
        Priority::High => "high",
    }
}

pub(super) fn seconds(time: Option<Duration>) -> Option<f64> {
    time.map(|time| time.as_secs_f64())
}

/// Zero if `end` is the earlier time.
pub(super) fn seconds_between(start: SystemTime, end: SystemTime) -> f64 {
    end.duration_since(start).unwrap_or_default().as_secs_f64()
}

pub(super) fn queue(queue: &Shared, counts: Result<Counts, Failure>) -> Value {
    let error = counts.as_ref().err().map(|failure| &failure.message);
    let counts = counts.as_ref().ok();
    let by_state = counts.map(|Counts { waiting, running, delayed, dead, .. }| {
        json!({ "waiting": waiting, "running": running, "delayed": delayed, "dead": dead })
    });
    let last_rejection = queue.last_rejection();
    json!({
        "name": queue.info.name(),
        "paused": counts.map(|counts| counts.is_paused),
        "counts": by_state,
        "delay": seconds(counts.and_then(|counts| counts.delay)),
        "groups": counts.map(|counts| counts.groups),
        "blocked_groups": counts.map(|counts| counts.blocked_groups),
        "rejects_pushes": counts.and_then(|counts| why_full(&queue.info, counts)),
        "last_rejection": last_rejection.map(|(ago, error)| json!({ "ago": ago.as_secs_f64(), "error": error })),
        "schedules": lock(&queue.schedules).len(),
        "error": error,
    })
}

/// The error that any push from this process would get.
fn why_full(info: &QueueInfo, counts: &Counts) -> Option<String> {
    // See `GroupLimits::max_dead_per_group`.
    let spare =
        info.group_limits.max_dead_per_group.map(|_| info.max_jobs.saturating_sub(counts.jobs()));
    let max_dead = info.max_dead.saturating_add(spare.unwrap_or(0));
    let limits = [("jobs", counts.jobs(), info.max_jobs), ("dead jobs", counts.dead, max_dead)];
    let (what, found, limit) = limits.into_iter().find(|(_, found, limit)| found >= limit)?;
    Some(StoreError::Full { what, found, limit }.to_string())
}

pub(super) fn errors(summary: &ErrorSummary) -> Value {
    let error = |ErrorCount { pattern, count, example_id, example }: &ErrorCount| json!({ "pattern": pattern, "count": count, "example_id": example_id, "example": example });
    let errors: Value = summary.errors.iter().map(error).collect();
    json!({ "errors": errors, "others": summary.others, "truncated": summary.is_truncated })
}

pub(super) fn group(group: &GroupStatus) -> Value {
    let GroupStatus { name, waiting, running, delayed, dead, is_paused, blocked_for } = group;
    json!({
        "name": name,
        "paused": is_paused,
        "blocked_for": seconds(*blocked_for),
        "counts": { "waiting": waiting, "running": running, "delayed": delayed, "dead": dead },
    })
}

/// A job in a list. It has nothing that `show_payloads` guards.
pub(super) fn job_summary(job: &JobStatus) -> Value {
    json!({
        "id": job.id,
        "state": state_name(job.state),
        "key": job.key,
        "group": job.group,
        "priority": priority_name(job.priority),
        "attempts": job.attempts,
        "age": seconds(job.age),
        "due_in": seconds(job.due_in),
        "delay_reason": job.delay_reason.map(delay_reason_name),
        "dead_for": seconds(job.dead_for),
        "running_for": seconds(job.running_for),
        "progress": job.progress,
        "last_error": job.last_error,
        "cancelling": job.is_cancelling,
        "displaced": job.is_displaced,
        "has_successor": job.has_successor,
    })
}

pub(super) fn job(job: &JobStatus, now: SystemTime, shows_payloads: bool) -> Value {
    let reveal = |bytes: Option<&[u8]>| bytes.filter(|_| shows_payloads).map(content);
    let reveal_text = |text: Option<&str>| reveal(text.map(str::as_bytes));
    let step = |step: &StepStatus| {
        let wakes_in = step.wakes_at.map(|time| time.duration_since(now).unwrap_or_default());
        let value = reveal_text(step.value_json.as_deref());
        json!({ "name": step.name, "value": value, "wakes_in": seconds(wakes_in) })
    };
    let mut value = job_summary(job);
    value["timeout"] = json!(seconds(job.timeout));
    value["steps"] = job.steps.iter().map(step).collect();
    value["history"] = job.history.iter().map(|past| attempt(past, now)).collect();
    value["has_cursor"] = json!(job.cursor_json.is_some());
    value["result_evicted"] = json!(job.is_result_evicted);
    value["payloads_hidden"] = json!(!shows_payloads);
    value["payload"] = json!(reveal(job.payload.as_deref()));
    value["result"] = json!(reveal_text(job.result_json.as_deref()));
    value["cursor"] = json!(reveal_text(job.cursor_json.as_deref()));
    value["headers"] = json!(shows_payloads.then_some(&job.headers));
    value
}

fn attempt(attempt: &PastAttempt, now: SystemTime) -> Value {
    json!({
        "outcome": outcome_name(attempt.outcome),
        "started_ago": attempt.started_at.map(|time| seconds_between(time, now)),
        "duration": seconds(attempt.duration),
        "error": attempt.error,
    })
}

/// Stored bytes, as text if they are UTF-8, and otherwise in hexadecimal.
fn content(bytes: &[u8]) -> Value {
    let shown = &bytes[..bytes.len().min(MAX_CONTENT)];
    // The cut may split the last character, which the chunk leaves out.
    let text = std::str::from_utf8(bytes)
        .is_ok()
        .then(|| shown.utf8_chunks().next().map_or("", |chunk| chunk.valid()));
    let hex = text.is_none().then(|| hex(shown));
    json!({ "size": bytes.len(), "text": text, "hex": hex, "truncated": shown.len() < bytes.len() })
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut digits, byte| {
        // Writing to a string can't fail.
        let _ = write!(digits, "{byte:02x}");
        digits
    })
}
