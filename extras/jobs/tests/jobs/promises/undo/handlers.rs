//! The generated handler, the guide's order, and their `on_cancel` handlers.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use mtaio_jobs::{GiveUp, Job, JobError, JobExt, UndoExt};
use mtaio_runtime::RuntimeExt;

use super::{Case, Process};
use crate::promises::generator::{Dice, ms, secs};

/// The number of the last release.
pub(super) const RELEASES: u64 = 3;

/// Longer than it takes to notice a cancellation and for its grace period to end.
const SLOW: Duration = ms(1_400);

#[derive(Debug)]
pub(super) struct Line {
    name: String,
    action: Action,
    /// The release that adds it.
    since: u64,
    ignores_errors: bool,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Concurrent steps that take these times.
    Steps(&'static [Duration]),
    Sleep,
    Checkpoint,
    LogCancellation,
    ReturnIfCancelled,
    CancelItself,
    GiveUp,
}

const ACTIONS: [Action; 7] = [
    Action::Steps(&[ms(10)]),
    Action::Steps(&[SLOW]),
    Action::Steps(&[ms(10), SLOW]),
    Action::Sleep,
    Action::Checkpoint,
    Action::LogCancellation,
    Action::ReturnIfCancelled,
];

pub(super) fn generate(dice: &mut Dice) -> Vec<Line> {
    let mut actions: Vec<_> = (0..3 + dice.below(5)).map(|_| dice.pick(&ACTIONS)).collect();
    actions.extend(dice.maybe(30, &[Action::CancelItself, Action::GiveUp]));
    let line = |(index, action)| Line {
        name: format!("line {index}"),
        action,
        since: if dice.percent(40) { 1 + dice.below(RELEASES) } else { 0 },
        ignores_errors: dice.percent(50),
    };
    actions.into_iter().enumerate().map(line).collect()
}

impl Line {
    /// The names of its steps in a release.
    pub(super) fn steps(&self, release: u64) -> Vec<String> {
        match self.action {
            Action::Steps(times) if self.since <= release => {
                (0..times.len()).map(|index| format!("{}.{index}", self.name)).collect()
            }
            _ => Vec::new(),
        }
    }
}

pub(super) async fn main(job: &Job<Case>, process: &Process) -> Result<()> {
    process.log(**job, |log| log.release = process.release);
    if job.is_order {
        step(job, process, "reference", ms(0)).await?;
        step(job, process, "charge", SLOW).await?;
        job.sleep("cooling-off", secs(1)).await?;
        return Ok(step(job, process, "ship", SLOW).await?);
    }

    let note = |is_notified| process.log(**job, |log| log.is_notified |= is_notified);
    for line in process.script.iter().filter(|line| line.since <= process.release) {
        let result = match line.action {
            Action::Steps(times) => {
                let names = line.steps(process.release);
                let steps = names.iter().zip(times);
                let steps: Vec<_> =
                    steps.map(|(name, time)| step(job, process, name, *time)).collect();
                try_join_all(steps).await.map(drop)
            }
            Action::Sleep => job.sleep(&line.name, secs(1)).await,
            Action::Checkpoint => job.checkpoint(&line.name).await,
            Action::ReturnIfCancelled if job.is_cancelled() => break,
            Action::ReturnIfCancelled | Action::LogCancellation => {
                note(job.is_cancelled());
                continue;
            }
            Action::CancelItself => bail!(JobError::Cancelled),
            Action::GiveUp => bail!(GiveUp::new("out of stock")),
        };
        note(matches!(result, Err(JobError::Cancelled)));
        if !line.ignores_errors {
            result?;
        }
    }
    Ok(())
}

async fn step(
    job: &Job<Case>,
    process: &Process,
    name: &str,
    time: Duration,
) -> Result<(), JobError> {
    let work = |_| {
        process.log(**job, |log| {
            log.violations.extend(log.is_notified.then(|| format!("{name} began too late")));
        });
        call(**job, process, name, time)
    };
    job.step(name, work).await?;
    process.log(**job, |log| log.stored.insert(name.to_owned()));
    Ok(())
}

/// A call to a provider, which has its effect before the response arrives.
async fn call(case: Case, process: &Process, effect: &str, time: Duration) -> Result<()> {
    process.log(case, |log| log.effects.insert(effect.to_owned()));
    process.host.sleep(time).await;
    Ok(())
}

pub(super) async fn undo(job: Job<Case>, process: Process) -> Result<()> {
    let is_first = process.log(*job, |log| {
        log.is_notified = true;
        log.violations.extend(job.is_cancelled().then(|| "the undo is cancelled".to_owned()));
        log.effects.insert("a failed undo".to_owned())
    });
    ensure!(!is_first, "the provider is down");

    if !job.is_order {
        for step in process
            .script
            .iter()
            .rev()
            .flat_map(|line| line.steps(process.release))
            .collect::<Vec<_>>()
        {
            if job.stored::<()>(&step)?.is_some() {
                let name = format!("undo {step}");
                job.step(&name, |_| call(*job, &process, &name, ms(300))).await?;
            }
        }
    } else if job.stored::<()>("reference")?.is_some() {
        let has_shipped = process.log(*job, |log| log.effects.contains("ship"));
        if !has_shipped {
            job.step("refund", |_| call(*job, &process, "refund", SLOW)).await?;
        }
    }
    process.log(*job, |log| log.is_undone = true);
    Ok(())
}
