//! Cancellation and compensation.

use std::time::Duration;

use mtaio_jobs::JobState;

use super::Verdict;
use super::facts::{NOTICE, SLACK};
use crate::promises::app::CANCEL_GRACE;
use crate::promises::generator::LONGEST_STEP;
use crate::promises::history::{At, Attempt, History, Note};
use crate::promises::requests::Verb;

/// Returns whether the worker knows at `now` of a cancellation: from its start, from a write, or after about a second.
fn is_informed(attempt: &Attempt, cancelled: At, now: At) -> bool {
    let has_written = attempt.notes.iter().filter(|(at, _)| *at > cancelled).any(|(_, note)| {
        let confirmation = match note {
            Note::StepWrites(name, value) => Note::StepReturns(name.clone(), *value),
            Note::Checkpoints(cursor) => Note::Checkpointed(*cursor),
            _ => return false,
        };
        attempt.noted(&confirmation).is_some_and(|at| at < now)
    });
    has_written
        || attempt.span.began.time > cancelled.time + SLACK
        || now.time > cancelled.time + NOTICE + SLACK
}

pub(super) fn stops_new_steps(history: &History, cases: &mut u64) -> Verdict {
    for (job, attempt) in history.attempts() {
        let Some(cancelled) = history.certainly(job, Verb::Cancel) else { continue };
        // A removed job is dropped instead.
        if history.may_have_by(job, &[Verb::Remove], attempt.span.ended.time) {
            continue;
        }
        for (at, note) in attempt.notes.iter().take_while(|(_, note)| *note != Note::Undoes) {
            let proceeds = match note {
                Note::StepRuns(..) => true,
                Note::Checkpoints(cursor) => attempt.noted(&Note::Checkpointed(*cursor)).is_some(),
                Note::Refused(_) => false,
                _ => continue,
            };
            if is_informed(attempt, cancelled, *at) {
                require!(cases, !proceeds, [job.id], "{note:?} at {at:?}");
            }
        }
        let at = attempt.span.began;
        if at.time > cancelled.time + SLACK && history.is_confirmed(attempt) {
            let sleeps = attempt.fell_asleep() && !attempt.has_timed_out();
            require!(cases, !sleeps, [job.id], "the attempt from {at:?} goes to sleep");
        }
    }
    Ok(())
}

pub(super) fn refuses_nothing_else(history: &History, cases: &mut u64) -> Verdict {
    for (job, attempt) in history.attempts() {
        let undoes = attempt.noted(&Note::Undoes);
        for (at, note) in &attempt.notes {
            if matches!(note, Note::Refused(_) | Note::Undoes) {
                let is_due =
                    history.may_be_stopped(job, at.time) && undoes.is_none_or(|seen| seen >= *at);
                require!(cases, is_due, [job.id], "{note:?} at {at:?}");
            }
        }
    }
    Ok(())
}

pub(super) fn stops_the_job(history: &History, cases: &mut u64) -> Verdict {
    for (job, attempt) in history.attempts() {
        let (began, ended) = (attempt.span.began, attempt.span.ended);
        // With `on_cancel`, the grace period follows a step that has begun.
        let last_step = if history.settings.compensates { LONGEST_STEP } else { Duration::ZERO };
        for (verb, grace) in [(Verb::Cancel, last_step + CANCEL_GRACE), (Verb::Remove, SLACK)] {
            let Some(at) = history.certainly(job, verb) else { continue };
            let may_compensate = verb == Verb::Cancel
                && history.settings.compensates
                && job.may_have_steps(began.time);
            if may_compensate && began.time + SLACK > at.time {
                continue;
            }
            // The job may already be compensating for a bulk action.
            if may_compensate && history.may_have_by(job, &[Verb::Cancel], began.time) {
                continue;
            }
            let starts_late = began.time > at.time + SLACK;
            require!(cases, !starts_late, [job.id], "it starts at {began:?}, after {verb:?}");
            let stops = ended.time <= at.time + NOTICE + grace + SLACK;
            require!(cases, stops, [job.id], "it runs until {ended:?}, after {verb:?}");
        }
    }
    Ok(())
}

pub(super) fn is_compensated(history: &History, cases: &mut u64) -> Verdict {
    for job in history.accepted().filter(|_| history.settings.compensates) {
        let Some(cancelled) = history.certainly(job, Verb::Cancel) else { continue };
        let has_steps = job.notes().any(|(at, note)| {
            *at < cancelled && matches!(note, Note::StepReturns(..) | Note::Checkpointed(_))
        });
        let succeeded_unawares = |run: &Attempt| {
            run.has_succeeded()
                && run.span.began.time <= cancelled.time + SLACK
                && run.noted(&Note::Undoes).is_none()
        };
        let state = history.final_states[&job.id].state;
        let is_replaced = history.replacement(job).is_some();
        let may_have_died = !job.hooks.is_empty()
            && (is_replaced || state == JobState::Dead || history.may_be_pruned(job));
        if !has_steps
            || may_have_died
            || job.attempts.iter().any(succeeded_unawares)
            || history.may_ever_have(job, &[Verb::Remove, Verb::Restart])
        {
            continue;
        }
        let last = job.attempts.last().unwrap();
        let has_finished = last.has_succeeded();
        let is_aware = last.noted(&Note::Undoes).is_some();
        let is_later = history.may_have_by(job, &[Verb::Cancel], last.span.began.time);
        let token = job.task.token;
        require!(
            cases,
            has_finished && is_aware && is_later,
            [job.id],
            "{token:?} never finishes its compensation"
        );
        require!(cases, is_replaced || state == JobState::Cancelled, [job.id], "it is {state:?}");
    }
    Ok(())
}
