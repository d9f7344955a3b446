//! What a schedule does with its earlier runs.

use std::time::Duration;

use mtaio_jobs::{JobState, Overlap};

use super::Verdict;
use super::facts::{SLACK, next_run};
use super::outcomes::may_be_displaced;
use crate::promises::history::{Attempt, History, JobLog};
use crate::promises::requests::Verb;

fn runs(history: &History) -> impl Iterator<Item = &JobLog> {
    history.accepted().filter(|job| next_run(job).is_some())
}

/// A run that has vanished must have died first, with a call of the hook. That it had failed is checked with all deaths.
pub(super) fn runs_are_not_lost(history: &History, cases: &mut u64) -> Verdict {
    for run in runs(history) {
        let has_vanished = history.final_states[&run.id].state == JobState::Cancelled;
        if !has_vanished
            || history.may_be_pruned(run)
            || history.may_ever_have(run, &[Verb::Cancel, Verb::Remove])
        {
            continue;
        }
        let overlap = history.settings.schedule;
        let holds = overlap == Some(Overlap::Replace) || !run.hooks.is_empty();
        require!(cases, holds && overlap != Some(Overlap::Queue), [run.id], "it has vanished");
    }
    Ok(())
}

pub(super) fn displaced_runs_are_removed(history: &History, cases: &mut u64) -> Verdict {
    // A run may also die without a call of its handler if it is interrupted or expires.
    if history.has_crashed_by(Duration::MAX) || history.settings.expire_after.is_some() {
        return Ok(());
    }
    // The hook of a displaced run is called instead of the handler, and so some time after the last attempt.
    let displaced = runs(history).filter(|run| {
        run.hooks.last().is_some_and(|hook| {
            let is_over = |last: &Attempt| last.span.ended.time + SLACK < hook.at.time;
            may_be_displaced(history, run, hook) && run.attempts.last().is_some_and(is_over)
        })
    });
    for pair in displaced.collect::<Vec<_>>().windows(2) {
        let (old, new) = (&pair[0].id, &pair[1].id);
        require!(cases, !history.dead.contains(old), [old, new], "the earlier one is still dead");
    }
    Ok(())
}
