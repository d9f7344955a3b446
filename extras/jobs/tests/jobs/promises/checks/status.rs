//! What `status` and `wait` tell a caller.

use std::time::Duration;

use mtaio_jobs::{DelayReason, JobState, JobStatus};

use super::Verdict;
use super::facts::{NOTICE, SLACK};
use crate::promises::callers::token_of;
use crate::promises::history::{At, Attempt, Call, End, History, JobLog, Note};
use crate::promises::requests::{Request, Verb};

/// The statuses of jobs that were not running, each with the job's last attempt, whose outcome was stored by then.
fn between_attempts(history: &History) -> Vec<(At, &JobStatus, &JobLog, Option<&Attempt>)> {
    let statuses = history.statuses.iter().filter_map(|(span, status)| {
        let job = &history.jobs[&token_of(status)?];
        let last = job.last_attempt_before(span.ended);
        let is_over = |last: &Attempt| last.span.ended < span.began && history.is_confirmed(last);
        let is_settled = status.state != JobState::Running && last.is_none_or(is_over);
        is_settled.then_some((span.ended, status, job, last))
    });
    statuses.collect()
}

pub(super) fn progress_is_kept(history: &History, cases: &mut u64) -> Verdict {
    for (at, status, job, last) in between_attempts(history) {
        let mut notes = last.into_iter().flat_map(|attempt| &attempt.notes);
        let Some((_, Note::Progress(set))) =
            notes.rfind(|(_, note)| matches!(note, Note::Progress(_)))
        else {
            continue;
        };
        if !history.may_have_by(job, &[Verb::Restart, Verb::Cancel], at.time) {
            require!(cases, status.progress == Some(*set), [job.id], "expected {set} at {at:?}");
        }
    }
    Ok(())
}

pub(super) fn delays_have_their_reason(history: &History, cases: &mut u64) -> Verdict {
    for (at, status, job, last) in between_attempts(history) {
        let expected = match last {
            _ if status.state != JobState::Delayed => None,
            // A job that a crash has interrupted may be postponed.
            _ if history.has_crashed_by(at.time) => continue,
            None => Some(DelayReason::Scheduled),
            Some(last) if last.fell_asleep() && last.has_timed_out() => continue,
            Some(last) if last.fell_asleep() => Some(DelayReason::Sleeping),
            Some(Attempt { end: End::Snoozed(_), .. }) => Some(DelayReason::Snoozed),
            Some(_) => Some(DelayReason::AwaitingRetry),
        };
        require!(
            cases,
            status.delay_reason == expected,
            [job.id],
            "expected {expected:?} at {at:?}"
        );
    }
    Ok(())
}

pub(super) fn waits_return(history: &History, cases: &mut u64) -> Verdict {
    for (span, status) in &history.waits {
        let (id, state, at) = (&status.id, status.state, span.ended);
        let is_final = state.is_final() && state != JobState::Unknown;
        require!(cases, is_final, [id], "it returns {state:?} at {at:?}");
        let jobs = history.with_id(id);
        let latest = *jobs.last().unwrap();
        let since = at.time.saturating_sub(SLACK);
        let verbs = [Verb::Cancel, Verb::Remove, Verb::Retry, Verb::Restart];
        if latest.pushed.ended.time >= since
            || jobs.iter().any(|job| history.may_be_pruned(job))
            || history.may_have(latest, &verbs, since, Duration::MAX)
        {
            continue;
        }
        let last = &history.final_states[id];
        let agrees = (state, &status.result_json) == (last.state, &last.result_json);
        require!(cases, agrees, [id], "it returns {state:?} at {at:?}, which isn't final");
        if let (JobState::Succeeded, Some(attempt)) = (state, latest.attempts.last()) {
            let is_prompt = at.time <= attempt.span.ended.max(span.began).time + NOTICE;
            require!(cases, is_prompt, [id], "it only returns at {at:?}");
        }
    }
    Ok(())
}

pub(super) fn local_waits_return_immediately(history: &History, cases: &mut u64) -> Verdict {
    for (wait, status) in &history.waits {
        // The caller reads the status after each call.
        let has_ended = |call: &&Call| {
            let next = history.statuses.iter().find(|(span, _)| span.began > call.span.ended);
            next.is_some_and(|(_, status)| status.state == JobState::Cancelled)
        };
        let cancel = Request::One(Verb::Cancel, status.id.clone());
        let calls = history.calls.iter().filter(|call| call.request == cancel && call.has_effect);
        for Call { span, .. } in calls.filter(has_ended).filter(|call| wait.began < call.span.began)
        {
            let jobs = history.with_id(&status.id);
            // A job that a worker holds is ended by that worker, and a replacement prolongs the wait.
            let is_near = |from: At, to: At| {
                from.time <= span.ended.time + SLACK && span.began.time <= to.time + SLACK
            };
            let is_busy = jobs.iter().any(|job| {
                is_near(job.pushed.began, job.pushed.ended)
                    || job.attempts.iter().any(|run| is_near(run.span.began, run.span.ended))
            });
            if !is_busy && !history.has_crashed_by(span.ended.time) {
                let (is_prompt, at) = (wait.ended.time <= span.ended.time + SLACK, wait.ended);
                require!(cases, is_prompt, [status.id], "it only returns at {at:?}");
            }
        }
    }
    Ok(())
}
