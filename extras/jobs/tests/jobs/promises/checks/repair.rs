//! `run_now`, `end_snooze`, expiry and the retention of dead jobs. That they keep order, caps and steps is left to the other checks.

use std::time::Duration;

use mtaio_jobs::{DelayReason, JobState};

use super::Verdict;
use super::facts::SLACK;
use crate::promises::generator::Retention;
use crate::promises::history::{Attempt, Call, End, History};
use crate::promises::kinds::KINDS;
use crate::promises::requests::{END_SNOOZE, Request, Verb};

pub(super) fn run_now_ends_the_delay(history: &History, cases: &mut u64) -> Verdict {
    for (job, attempt) in history.attempts().filter(|(_, run)| history.is_confirmed(run)) {
        let next = job.attempts.iter().find(|next| next.span.began > attempt.span.began);
        let Some(next) = next.filter(|next| !history.has_crashed_by(next.span.ended.time)) else {
            continue;
        };
        let delayed = attempt.span.ended..next.span.began;
        let calls = history.calls_on(job, &[Verb::RunNow(None)]);
        let Some(call) = calls.iter().find(|call| delayed.contains(&call.span.began)) else {
            continue;
        };
        let (at, due) = (call.span.ended, call.span.ended..next.span.began);
        for (span, status) in history.statuses.iter().filter(|(_, status)| status.id == job.id) {
            if due.contains(&span.began) && due.contains(&span.ended) {
                let is_delayed = status.state == JobState::Delayed;
                require!(cases, !is_delayed, [job.id], "it is still delayed after {at:?}");
            }
        }
        if attempt.fell_asleep() && next.fell_asleep() && history.is_confirmed(next) {
            let is_same =
                attempt.notes.last().map(|note| &note.1) == next.notes.last().map(|note| &note.1);
            let may_go_on = history.may_be_stopped(job, next.span.ended.time);
            require!(cases, !is_same || may_go_on, [job.id], "it sleeps on after {at:?}");
        }
    }
    Ok(())
}

/// The calls of `end_snooze`, each with its id and the attempts that had begun when it returned, in order.
fn end_snooze_calls(history: &History) -> Vec<(&Call, &String, Vec<&Attempt>)> {
    let calls = history.calls.iter().filter_map(|call| {
        let Request::One(END_SNOOZE, id) = &call.request else { return None };
        let attempts = history.with_id(id).into_iter().flat_map(|job| &job.attempts);
        let mut attempts: Vec<_> =
            attempts.filter(|run| run.span.began < call.span.ended).collect();
        attempts.sort_by_key(|attempt| attempt.span.began);
        Some((call, id, attempts))
    });
    calls.collect()
}

pub(super) fn end_snooze_ends_a_snooze(history: &History, cases: &mut u64) -> Verdict {
    for (Call { span, .. }, id, _) in end_snooze_calls(history) {
        // The caller reads the status after each call.
        let next = history.statuses.iter().find(|(read, _)| read.began > span.ended);
        let (read, status) = next.unwrap();
        let mut attempts = history.with_id(id).into_iter().flat_map(|job| &job.attempts);
        let may_snooze_later = attempts.any(|run| {
            run.span.began < read.ended && span.began.time <= run.span.ended.time + SLACK
        });
        if !may_snooze_later {
            let (snoozes, at) = (status.delay_reason == Some(DelayReason::Snoozed), span.ended);
            require!(cases, !snoozes, [id], "it still snoozes after {at:?}");
        }
    }
    Ok(())
}

pub(super) fn end_snooze_ends_nothing_else(history: &History, cases: &mut u64) -> Verdict {
    for (Call { span, has_effect, .. }, id, attempts) in end_snooze_calls(history) {
        if *has_effect {
            let last = attempts.iter().rposition(|run| run.span.began < span.began).unwrap_or(0);
            let snoozed = attempts[last..].iter().any(|run| matches!(run.end, End::Snoozed(_)));
            require!(cases, snoozed, [id], "it had not snoozed at {:?}", span.ended);
        }
    }
    Ok(())
}

pub(super) fn expired_jobs_do_not_start(history: &History, cases: &mut u64) -> Verdict {
    let Some(limit) = history.settings.expire_after else { return Ok(()) };
    for (job, attempt) in history.attempts().filter(|(job, _)| job.around_push.is_some()) {
        let (at, due) = (attempt.span.began, job.pushed.ended.time + job.options.delay);
        if at.time > due + limit + SLACK {
            // The first attempt of such a job counts from its release, or its predecessor's end.
            let mut earlier = job.attempts.iter().filter(|other| other.span.began < at);
            let may_count_anew = job.options.key.is_none()
                && job.options.delay.is_zero()
                && earlier.all(|other| other.end == End::Dropped)
                && (job.options.replaces
                    || history.exits.values().any(|exit| exit.report.is_some()));
            require!(
                cases,
                may_count_anew || job.may_have_steps(at.time - SLACK / 100),
                [job.id],
                "it starts at {at:?}"
            );
        }
    }
    Ok(())
}

pub(super) fn retention_holds(history: &History, cases: &mut u64) -> Verdict {
    let kept = match history.settings.retention {
        None => return Ok(()),
        Some(Retention::Above(jobs)) => jobs as usize,
        Some(Retention::After(age)) => {
            nothing_is_removed_early(history, age, cases)?;
            0
        }
    };
    for kind in KINDS {
        let dead = history.dead.iter().filter(|id| history.with_id(id)[0].options.kind == kind);
        let dead: Vec<_> = dead.collect();
        require!(cases, dead.len() <= kept, [], "{dead:?} are still dead");
    }
    Ok(())
}

fn nothing_is_removed_early(history: &History, age: Duration, cases: &mut u64) -> Verdict {
    for (span, status) in &history.statuses {
        let ([job], at) = (&history.with_id(&status.id)[..], span.ended) else { continue };
        let verbs = [Verb::Cancel, Verb::Remove, Verb::RemoveDead];
        let is_left_alone = job.around_push.is_some() && !history.may_have_by(job, &verbs, at.time);
        if status.state == JobState::Cancelled && is_left_alone {
            let is_due = job.hooks.last().is_some_and(|hook| hook.at.time + age <= at.time + SLACK);
            require!(cases, is_due, [job.id], "it is gone at {at:?}");
        }
    }
    Ok(())
}
