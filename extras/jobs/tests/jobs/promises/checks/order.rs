//! When jobs may start: keys, delays and successors.

use std::time::Duration;

use mtaio_jobs::{DelayReason, JobState};

use super::Verdict;
use super::facts::{SLACK, run_now};
use crate::promises::app::BACKOFF;
use crate::promises::generator::ms;
use crate::promises::history::{Attempt, End, History, JobLog};
use crate::promises::requests::Verb;

/// The calls that can bring a dead job back. Cancelling one may make it compensate.
const REVIVALS: [Verb; 3] = [Verb::Retry, Verb::Restart, Verb::Cancel];

/// Stores round due times to this.
const ROUNDING: Duration = ms(2);

fn have_same_key(JobLog { options: a, .. }: &JobLog, JobLog { options: b, .. }: &JobLog) -> bool {
    a.key.is_some() && (a.kind, a.key) == (b.kind, b.key)
}

pub(super) fn attempts_do_not_overlap(history: &History, cases: &mut u64) -> Verdict {
    for (job, first) in history.attempts() {
        let later = history.attempts().filter(|(_, second)| second.span.began > first.span.began);
        for (other, second) in later {
            if job.id == other.id || have_same_key(job, other) {
                let (ids, at) = ([&job.id, &other.id], second.span.began);
                require!(cases, first.released() < at, [ids[0], ids[1]], "both run at {at:?}");
                let is_greater = first.fence < second.fence;
                require!(cases, is_greater, [ids[0], ids[1]], "a smaller fencing token at {at:?}");
            }
        }
    }
    Ok(())
}

/// The times between which a job got its place in its key.
#[derive(Clone, Copy)]
struct Place {
    earliest: Duration,
    latest: Duration,
}

fn place(history: &History, job: &JobLog) -> Place {
    let (options, pushed) = (job.options, job.pushed);
    let mut own = Place { earliest: earliest_due(job), latest: pushed.ended.time + options.delay };
    if !options.delay.is_zero() {
        own.latest += ROUNDING;
    }
    if let Some(call) = history.calls_on(job, &run_now(DelayReason::Scheduled)).first() {
        own.earliest = own.earliest.min(call.span.began.time);
    }
    let Some((before, after)) = &job.around_push else {
        return Place { latest: own.latest + SLACK, ..own };
    };
    let mut earlier = history.with_id(&job.id);
    earlier.retain(|other| other.task.token < job.task.token);
    let Some(old) = earlier.last().filter(|_| !before.state.is_final()) else { return own };
    // A successor joins another key when it takes over. So may a delayed one, if its predecessor has rejoined the key.
    let has_rejoined = |old: &&JobLog| !old.hooks.is_empty();
    if earlier.iter().any(|old| old.options.key != options.key)
        || (!options.delay.is_zero() && earlier.iter().any(has_rejoined))
    {
        own.latest = Duration::MAX;
    }
    let spans_push = |run: &Attempt| run.span.began < pushed.began && run.released() > pushed.ended;
    if old.attempts.iter().any(spans_push) {
        return own;
    }
    let inherited = place(history, old);
    let is_alike = (old.options.key, old.options.group, old.options.priority)
        == (options.key, options.group, options.priority);
    let is_waiting = before.state == JobState::Waiting && *after == JobState::Waiting;
    let keeps_place = is_alike
        && (before.has_successor || (is_waiting && before.attempts == 0))
        && (old.options.delay + options.delay).is_zero()
        && old.attempts.is_empty()
        && !history.has_crashed_by(pushed.ended.time + SLACK)
        && !history.may_be_stopped(old, pushed.ended.time);
    Place {
        earliest: own.earliest.min(inherited.earliest),
        latest: if keeps_place && own.latest < Duration::MAX {
            inherited.latest
        } else {
            own.latest
        },
    }
}

fn earliest_due(job: &JobLog) -> Duration {
    let delay = if job.options.within.is_some() { Duration::ZERO } else { job.options.delay };
    job.pushed.began.time + delay.saturating_sub(ROUNDING)
}

pub(super) fn keys_keep_push_order(history: &History, cases: &mut u64) -> Verdict {
    let jobs = history.accepted().filter(|job| job.options.key.is_some());
    let jobs: Vec<_> = jobs.map(|job| (job, place(history, job))).collect();
    for (first, ahead) in &jobs {
        // A job that has died rejoins its key at the end.
        let died = first.hooks.first().filter(|_| history.may_ever_have(first, &REVIVALS));
        let mut attempts = first.attempts.iter().map(|attempt| attempt.span.began);
        let Some(last) = attempts.rfind(|at| died.is_none_or(|hook| *at < hook.at)) else {
            continue;
        };
        for (second, behind) in &jobs {
            if !have_same_key(first, second) || ahead.latest >= behind.earliest {
                continue;
            }
            let Some(attempt) = second.attempts.first() else { continue };
            let (a, b, at) = (first.task.token, second.task.token, attempt.span.began);
            require!(cases, last < at, [first.id, second.id], "{b:?} overtakes {a:?} at {at:?}");
        }
    }
    Ok(())
}

pub(super) fn delays_hold(history: &History, cases: &mut u64) -> Verdict {
    for job in history.accepted() {
        let (mut since, mut due) = (job.pushed.began.time, earliest_due(job));
        let mut reason = DelayReason::Scheduled;
        for attempt in &job.attempts {
            let at = attempt.span.began;
            let verbs = [&REVIVALS[..], &run_now(reason)].concat();
            if !history.may_have(job, &verbs, since, at.time) {
                require!(cases, at.time >= due, [job.id], "it starts at {at:?}, before {due:?}");
            }
            let delay;
            (delay, reason) = match attempt.end {
                _ if !history.is_confirmed(attempt) => (Duration::ZERO, reason),
                End::Failed(delay) => (delay.max(BACKOFF), DelayReason::AwaitingRetry),
                End::Snoozed(delay) => (delay, DelayReason::Snoozed),
                _ => (Duration::ZERO, reason),
            };
            // The take precedes the call of the handler.
            since = at.time.saturating_sub(SLACK);
            due = attempt.span.ended.time + delay.saturating_sub(ROUNDING);
        }
    }
    Ok(())
}

pub(super) fn successors_take_over(history: &History, cases: &mut u64) -> Verdict {
    for job in history.accepted() {
        let Some(successor) = history.replacement(job) else { continue };
        let since = successor.pushed.ended.time + SLACK;
        for at in job.attempts.iter().map(|attempt| attempt.span.began) {
            // A cancellation drops the successor, but then the job only runs if it has steps.
            let may_run = at.time <= since || job.may_have_steps(at.time.saturating_sub(ms(1)));
            require!(cases, may_run, [job.id], "{:?} starts again at {at:?}", job.task.token);
        }
    }
    for (span, status) in history.statuses.iter().filter(|(_, status)| status.has_successor) {
        let has_steps = !status.steps.is_empty() || status.cursor_json.is_some();
        let (holds, at) = (has_steps || status.state == JobState::Running, span.ended);
        require!(cases, holds, [status.id], "the successor still waits at {at:?}");
    }
    Ok(())
}
