//! Steps, sleeps and cursors.

use std::collections::BTreeMap;

use mtaio_jobs::DelayReason;

use super::Verdict;
use super::facts::{SLACK, run_now};
use crate::promises::history::{At, History, JobLog, Note};
use crate::promises::requests::Verb;

/// Returns each job's notes, divided where a restart may have deleted its steps.
fn lives(history: &History) -> Vec<(&JobLog, Vec<&(At, Note)>)> {
    let mut lives = Vec::new();
    for job in history.accepted() {
        let restarts = history.calls_on(job, &[Verb::Restart]);
        let life = |at: At| restarts.iter().filter(|call| call.span.began < at).count();
        let notes: Vec<_> = job.notes().collect();
        let parts = notes.chunk_by(|(a, _), (b, _)| life(*a) == life(*b));
        lives.extend(parts.map(|notes| (job, notes.to_vec())));
    }
    lives
}

pub(super) fn have_their_own_keys(history: &History, cases: &mut u64) -> Verdict {
    let (mut owners, mut keys) = (BTreeMap::new(), BTreeMap::new());
    for job in history.accepted() {
        for (_, note) in job.notes() {
            let Note::StepRuns(name, key) = note else { continue };
            let step = (job.task.token, name);
            let (owner, id) = *owners.entry(key).or_insert((step, &job.id));
            require!(cases, owner == step, [id, job.id], "{owner:?} and {step:?} have {key}");
            let first = *keys.entry(step).or_insert(key);
            require!(cases, first == key, [job.id], "the key of {step:?} has changed");
        }
    }
    Ok(())
}

pub(super) fn run_once(history: &History, cases: &mut u64) -> Verdict {
    for (job, notes) in lives(history) {
        let (mut written, mut returned) = (Vec::new(), BTreeMap::new());
        for (at, note) in notes {
            match note {
                Note::StepRuns(name, _) | Note::Refused(name) => {
                    let is_new = !returned.contains_key(name);
                    require!(cases, is_new, [job.id], "{name} lacks its stored value at {at:?}");
                }
                Note::StepWrites(name, value) => written.push((name, value)),
                Note::StepReturns(name, value) => {
                    let first = *returned.entry(name).or_insert(value);
                    let is_own = first == value && written.contains(&(name, value));
                    require!(cases, is_own, [job.id], "{name} has another value at {at:?}");
                }
                _ => {}
            }
        }
    }
    Ok(())
}

pub(super) fn cursors_advance(history: &History, cases: &mut u64) -> Verdict {
    for (job, notes) in lives(history) {
        let (mut confirmed, mut sent) = (0, 0);
        for (at, note) in notes {
            match *note {
                Note::Checkpoints(cursor) => sent = sent.max(cursor),
                Note::Checkpointed(cursor) => confirmed = cursor,
                Note::CursorIs(cursor) => {
                    let expected = confirmed..=sent;
                    let holds = expected.contains(&cursor);
                    require!(cases, holds, [job.id], "{cursor} at {at:?}, expected {expected:?}");
                }
                _ => {}
            }
        }
    }
    Ok(())
}

pub(super) fn sleeps_last(history: &History, cases: &mut u64) -> Verdict {
    for (job, notes) in lives(history) {
        let mut sleeps = BTreeMap::new();
        for (at, note) in notes {
            match note {
                Note::Sleeps(name, time) => _ = sleeps.entry(name).or_insert((at.time, *time)),
                Note::Wakes(name) => {
                    let ((began, time), verbs) = (sleeps[name], run_now(DelayReason::Sleeping));
                    let is_due = at.time + SLACK >= began + time
                        || history.may_have(job, &verbs, began, at.time);
                    require!(cases, is_due, [job.id], "{name} ends early, at {at:?}");
                }
                _ => {}
            }
        }
    }
    Ok(())
}

pub(super) fn races_keep_their_winner(history: &History, cases: &mut u64) -> Verdict {
    for (job, notes) in lives(history) {
        let mut won = Vec::new();
        for (at, note) in notes {
            let Note::RaceWon { name, by_step } = note else { continue };
            if won.contains(&name) {
                require!(cases, *by_step, [job.id], "the timeout of {name} wins at {at:?}");
            } else if *by_step {
                won.push(name);
            }
        }
    }
    Ok(())
}
