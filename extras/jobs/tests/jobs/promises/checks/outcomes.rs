//! How attempts and jobs end, and what the hook and the reports say about that.

use std::time::Duration;

use mtaio_jobs::{JobState, Overlap};

use super::Verdict;
use super::facts::{SLACK, next_run};
use crate::promises::app::TIMEOUT;
use crate::promises::callers::token_of;
use crate::promises::generator::Token;
use crate::promises::history::{Attempt, End, History, Hook, JobLog, Note};
use crate::promises::requests::Verb;

pub(super) fn pushes_are_deduplicated(history: &History, cases: &mut u64) -> Verdict {
    for job in history.jobs.values() {
        let token = job.task.token;
        let is_first = history.with_id(&job.id).first().is_none_or(|old| old.task.token == token);
        let is_new = is_first || job.options.replaces;
        require!(cases, job.is_new == is_new, [job.id], "{token:?} has the wrong receipt");
        require!(cases, is_new || job.attempts.is_empty(), [job.id], "{token:?} runs");
    }
    Ok(())
}

pub(super) fn ages_are_true(history: &History, cases: &mut u64) -> Verdict {
    for (job, Attempt { span, age, .. }) in history.attempts() {
        let (expected, at) = (span.began.time - job.pushed.began.time, span.began);
        // If a process ends during the push of a run, another one pushes it later.
        let is_late = next_run(job).is_some() && *age < expected;
        let holds = is_late || age.abs_diff(expected) <= SLACK;
        require!(cases, holds, [job.id], "it is {age:?} old at {at:?}, expected {expected:?}");
    }
    Ok(())
}

pub(super) fn drops_have_a_reason(history: &History, cases: &mut u64) -> Verdict {
    for (job, attempt) in history.attempts() {
        let (began, ended) = (attempt.span.began, attempt.span.ended);
        let is_in_time = ended.time <= began.time + TIMEOUT + SLACK;
        require!(cases, is_in_time, [job.id], "the attempt from {began:?} outlasts its timeout");
        let has_reason = attempt.end != End::Dropped
            || attempt.fell_asleep()
            || attempt.has_timed_out()
            || attempt.has_succeeded()
            || !history.is_confirmed(attempt)
            || history.may_be_stopped(job, ended.time);
        require!(cases, has_reason, [job.id], "it is dropped at {ended:?}");
    }
    Ok(())
}

pub(super) fn ends_are_final(history: &History, cases: &mut u64) -> Verdict {
    for job in history.accepted() {
        for pair in job.attempts.windows(2).filter(|pair| history.is_confirmed(&pair[0])) {
            let (old, at) = (&pair[0], pair[1].span.began);
            let may_compensate =
                history.settings.compensates && history.may_have_by(job, &[Verb::Cancel], at.time);
            let may_be_retried = history.may_have_by(job, &[Verb::Retry, Verb::Restart], at.time);
            let may_run = match old.end {
                _ if old.has_succeeded() => may_compensate && old.noted(&Note::Undoes).is_some(),
                End::GaveUp => may_compensate || may_be_retried,
                _ => true,
            };
            require!(cases, may_run, [job.id], "it starts again at {at:?}");
        }
    }
    Ok(())
}

/// Whether the schedule may have displaced a run that was awaiting a retry.
pub(super) fn may_be_displaced(history: &History, job: &JobLog, hook: &Hook) -> bool {
    history.settings.schedule != Some(Overlap::Queue)
        && next_run(job).is_some_and(|due| due <= hook.at.time)
        && job.last_attempt_before(hook.at).is_some_and(Attempt::has_failed)
}

pub(super) fn deaths_have_a_reason(history: &History, cases: &mut u64) -> Verdict {
    let settings = &history.settings;
    for job in history.accepted() {
        for hook in job.hooks.iter().filter(|hook| !history.has_crashed_by(hook.at.time)) {
            let (at, age) = (hook.at, hook.at.time - job.pushed.began.time);
            let before = job.attempts.iter().filter(|attempt| attempt.span.began < at);
            let mut failures = 0;
            for attempt in before {
                // A new step resets the count.
                let advances = attempt.notes.iter().any(|(_, note)| match note {
                    Note::StepWrites(name, value) => {
                        attempt.noted(&Note::StepReturns(name.clone(), *value)).is_some()
                    }
                    _ => matches!(note, Note::Checkpointed(_)),
                });
                failures = if advances { 0 } else { failures } + u32::from(attempt.has_failed());
            }
            let has_reason = job.last_attempt_before(at).is_some_and(|last| {
                let is_too_old = settings.max_age.is_some_and(|max| age + SLACK >= max);
                last.end == End::GaveUp
                    || (last.has_failed() && failures >= settings.max_attempts)
                    || (is_too_old && (last.has_failed() || matches!(last.end, End::Snoozed(_))))
            });
            let has_expired = settings.expire_after.is_some_and(|limit| age + SLACK >= limit);
            let holds = has_reason || has_expired || may_be_displaced(history, job, hook);
            require!(cases, holds, [job.id], "{:?} dies at {at:?}", job.task.token);
        }
    }
    Ok(())
}

pub(super) fn hooks_agree(history: &History, cases: &mut u64) -> Verdict {
    for job in history.accepted() {
        for hook @ Hook { at, .. } in &job.hooks {
            let last = job.last_attempt_before(*at);
            let is_finished =
                last.is_some_and(|last| last.has_succeeded() && history.is_confirmed(last));
            let may_compensate = history.settings.compensates && job.may_have_steps(at.time);
            let was_cancelled = history.may_have_by(job, &[Verb::Cancel], at.time);
            let holds = !is_finished || (may_compensate && was_cancelled);
            require!(cases, holds, [job.id], "it is called at {at:?} for a job that has succeeded");
            for verb in [Verb::Cancel, Verb::Remove] {
                let Some(call) = history.certainly(job, verb) else { continue };
                let compensates = verb == Verb::Cancel
                    && may_compensate
                    && (history.has_crashed_by(at.time)
                        || last.is_some_and(|last| {
                            history.may_have_by(job, &[verb], last.span.began.time)
                        }));
                let holds = compensates || at.time <= call.time + SLACK;
                require!(cases, holds, [job.id], "it is called at {at:?}, after {verb:?}");
            }
            hook_has_the_steps(history, job, hook, cases)?;
        }
        let Some(hook) = job.hooks.last().filter(|hook| history.outlives(hook.process, hook.at))
        else {
            continue;
        };
        let verbs = [Verb::Cancel, Verb::Remove, Verb::Retry, Verb::Restart];
        let is_left_alone = history.replacement(job).is_none()
            && next_run(job).is_none()
            && !history.may_be_pruned(job)
            && !history.may_have(job, &verbs, hook.at.time.saturating_sub(SLACK), Duration::MAX);
        let (state, at) = (history.final_states[&job.id].state, hook.at);
        let holds = !is_left_alone || state == JobState::Dead;
        require!(cases, holds, [job.id], "it is called at {at:?}, but the job is {state:?}");
    }
    Ok(())
}

fn hook_has_the_steps(history: &History, job: &JobLog, hook: &Hook, cases: &mut u64) -> Verdict {
    if history.may_have_by(job, &[Verb::Restart], hook.at.time) {
        return Ok(());
    }
    for (_, note) in job.notes().filter(|(at, _)| *at < hook.at) {
        if let Note::StepReturns(name, value) = note {
            require!(cases, hook.steps.get(name) == Some(value), [job.id], "{hook:?} lacks {name}");
        }
    }
    Ok(())
}

pub(super) fn every_job_ends(history: &History, cases: &mut u64) -> Verdict {
    for (id, status) in &history.final_states {
        let (jobs, state) = (history.with_id(id), status.state);
        let latest = *jobs.last().unwrap();
        let is_stopped = history.may_be_stopped(latest, Duration::MAX);
        // A cancellation drops a successor, so an earlier job may have the last word.
        let find = |token: Option<Token>| {
            let candidates = if is_stopped { &jobs[..] } else { &jobs[jobs.len() - 1..] };
            candidates.iter().find(|job| Some(job.task.token) == token)
        };
        let holds = match state {
            JobState::Succeeded => find(status.result().ok().flatten())
                .is_some_and(|job| job.attempts.last().is_some_and(Attempt::has_succeeded)),
            JobState::Dead => find(token_of(status)).is_some_and(|job| !job.hooks.is_empty()),
            // The schedule's own checks cover its runs.
            JobState::Cancelled => {
                is_stopped || history.may_be_pruned(latest) || next_run(latest).is_some()
            }
            JobState::Unknown => next_run(latest).is_some() && latest.attempts.is_empty(),
            _ => false,
        };
        require!(cases, holds, [id], "nothing explains its final status");
        let listed = history.dead.iter().filter(|dead| *dead == id).count();
        require!(
            cases,
            listed == usize::from(state == JobState::Dead),
            [id],
            "listed {listed} times"
        );
    }
    Ok(())
}

pub(super) fn reports_agree(history: &History, cases: &mut u64) -> Verdict {
    let reports: Option<Vec<_>> = history.exits.values().map(|exit| exit.report).collect();
    let Some(reports) = reports else { return Ok(()) };
    let (mut succeeded, mut given_up) = (0..=0, 0..=0);
    let add = |range: &mut std::ops::RangeInclusive<u64>, is_certain: bool| {
        *range = range.start() + u64::from(is_certain)..=range.end() + 1;
    };
    for job in history.accepted() {
        let is_cancelled = history.replacement(job).is_none()
            && history.final_states[&job.id].state == JobState::Cancelled;
        if let Some(last) = job.attempts.last().filter(|last| last.has_succeeded() && !is_cancelled)
        {
            let is_stopped = history.may_be_stopped(job, last.span.ended.time + SLACK);
            let is_stored =
                history.final_states[&job.id].result().ok() == Some(Some(job.task.token));
            add(&mut succeeded, last.noted(&Note::Commits).is_none() && (is_stored || !is_stopped));
        }
        for hook in &job.hooks {
            let is_stopped = history.may_be_stopped(job, hook.at.time + SLACK);
            let is_raced = is_stopped
                && (next_run(job).is_some()
                    || history.may_have(
                        job,
                        &[Verb::Cancel, Verb::Remove],
                        hook.at.time.saturating_sub(SLACK),
                        hook.at.time + SLACK,
                    ));
            add(&mut given_up, history.outlives(hook.process, hook.at) && !is_raced);
        }
    }
    let count = reports.iter().map(|report| report.succeeded).sum();
    require!(cases, succeeded.contains(&count), [], "{count} succeeded, expected {succeeded:?}");
    let count = reports.iter().map(|report| report.given_up).sum();
    require!(cases, given_up.contains(&count), [], "{count} given up, expected {given_up:?}");
    Ok(())
}
