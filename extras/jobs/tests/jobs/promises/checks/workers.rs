//! How workers are shared: caps, pauses, priorities, and that none idles while a job is ready.

use std::time::Duration;

use mtaio_jobs::Priority;

use super::Verdict;
use super::facts::{NOTICE, SLACK};
use crate::promises::app::MAX_PRIORITY_WAIT;
use crate::promises::deploys::PROCESSES;
use crate::promises::history::{At, Attempt, History, JobLog};
use crate::promises::requests::{Request, Scope};

fn running_at(history: &History, at: At) -> Vec<(&JobLog, &Attempt)> {
    history.attempts().filter(|(_, run)| run.span.began <= at && at < run.released()).collect()
}

/// Returns each pause, with the times at which its call began and the `resume` returned.
fn pauses(history: &History) -> impl Iterator<Item = (Scope, Duration, Duration)> {
    history.calls.iter().enumerate().filter_map(|(index, pause)| {
        let Request::Pause(scope) = pause.request else { return None };
        let mut later = history.calls[index..].iter();
        let resume = later.find(|call| call.request == Request::Resume(scope)).unwrap();
        Some((scope, pause.span.began.time, resume.span.ended.time))
    })
}

/// Returns the jobs that only lacked a worker before their first attempt, with the times between which they waited.
fn ready_jobs(history: &History) -> impl Iterator<Item = (&JobLog, Duration, Duration)> {
    let settings = &history.settings;
    let has_caps = settings.max_running.or(settings.max_running_per_group).is_some();
    history.accepted().filter(move |_| !has_caps).filter_map(|job| {
        let (options, started) = (job.options, job.attempts.first()?.span.began.time);
        let due = job.pushed.ended.time + options.delay;
        let is_paused = pauses(history)
            .any(|(scope, from, to)| scope.contains(options) && from <= started && due <= to);
        let has_died = job.hooks.first().is_some_and(|hook| hook.at.time <= started);
        let is_held = options.key.is_some() || options.replaces || is_paused || has_died;
        // A process that ends may take the job with it.
        let is_disturbed = history.has_crashed_by(started);
        (!is_held && !is_disturbed).then_some((job, due, started))
    })
}

pub(super) fn caps_hold(history: &History, cases: &mut u64) -> Verdict {
    let settings = &history.settings;
    for (job, attempt) in history.attempts() {
        let (at, options) = (attempt.span.began, job.options);
        let running = running_at(history, at);
        let in_queue = running.iter().filter(|(other, _)| other.options.kind == options.kind);
        let in_group = in_queue.clone().filter(|(other, _)| other.options.group == options.group);
        let in_process = running.iter().filter(|(_, run)| run.process == attempt.process);
        for (what, count, cap) in [
            ("queue", in_queue.count(), settings.max_running),
            ("group", in_group.count(), settings.max_running_per_group),
            ("process", in_process.count(), Some(settings.workers as u64)),
        ] {
            let holds = cap.is_none_or(|cap| count as u64 <= cap);
            require!(cases, holds, [job.id], "its {what} runs {count} jobs at {at:?}");
        }
    }
    Ok(())
}

pub(super) fn pauses_hold(history: &History, cases: &mut u64) -> Verdict {
    for (scope, from, to) in pauses(history) {
        let paused = from + SLACK..to.saturating_sub(SLACK);
        for (job, attempt) in history.attempts().filter(|(job, _)| scope.contains(job.options)) {
            let at = attempt.span.began;
            require!(cases, !paused.contains(&at.time), [job.id], "it starts at {at:?}");
        }
    }
    Ok(())
}

pub(super) fn none_idles(history: &History, cases: &mut u64) -> Verdict {
    let workers = PROCESSES * history.settings.workers;
    for (job, due, started) in ready_jobs(history) {
        let freed = history.attempts().map(|(_, run)| run.span.ended.time + SLACK);
        for from in freed.filter(|time| *time > due).chain([due]) {
            let to = from + NOTICE;
            let overlaps = |run: &Attempt| run.span.began.time <= to && from <= run.span.ended.time;
            if to < started {
                let busy = history.attempts().filter(|(_, run)| overlaps(run)).count();
                require!(
                    cases,
                    busy >= workers,
                    [job.id],
                    "{busy} jobs run from {from:?} to {to:?}"
                );
            }
        }
    }
    Ok(())
}

/// With so few workers, the share of an overdue priority is one job at most.
pub(super) fn priorities_hold(history: &History, cases: &mut u64) -> Verdict {
    let urgent = ready_jobs(history).filter(|(job, ..)| job.options.priority == Priority::High);
    for (urgent, due, started) in urgent {
        let waiting = due + SLACK..started.saturating_sub(SLACK);
        for (job, attempt) in history.attempts() {
            let (at, options) = (attempt.span.began, job.options);
            let is_rival =
                options.kind == urgent.options.kind && options.priority != Priority::High;
            if !is_rival || !waiting.contains(&at.time) {
                continue;
            }
            // A replacement inherits the time that its predecessor has waited.
            let pushed = history.with_id(&job.id)[0].pushed.began;
            let is_overdue = pushed.time + MAX_PRIORITY_WAIT <= at.time + SLACK;
            require!(cases, is_overdue, [urgent.id, job.id], "it is overtaken at {at:?}");
            let alike = running_at(history, at).into_iter().filter(|(other, run)| {
                (other.options.kind, other.options.priority, run.process)
                    == (options.kind, options.priority, attempt.process)
            });
            let count = alike.count();
            require!(cases, count == 1, [urgent.id, job.id], "{count} lower jobs run at {at:?}");
        }
    }
    Ok(())
}
