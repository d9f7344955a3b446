//! What `status` and `wait` tell a caller.

use std::time::Duration;

use mtaio_jobs::{DelayReason, JobState, JobStatus};

use super::Verdict;
use super::facts::{NOTICE, SLACK};
use crate::promises::callers::{Verb, token_of};
use crate::promises::history::{At, Attempt, End, History, JobLog, Note};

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
        let latest = *history.with_id(id).last().unwrap();
        let since = at.time.saturating_sub(SLACK);
        let verbs = [Verb::Cancel, Verb::Remove, Verb::Retry, Verb::Restart];
        if latest.pushed.ended.time >= since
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
