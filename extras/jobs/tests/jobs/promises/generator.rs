//! Random settings and jobs.

use std::time::Duration;

use mtaio_jobs::{Overlap, Priority};
use mtaio_test::Rng;
use serde::{Deserialize, Serialize};

use super::kinds::KINDS;

pub(super) const KEYS: [&str; 2] = ["key a", "key b"];
pub(super) const GROUPS: [&str; 2] = ["group x", "group y"];

pub(super) const CRON: &str = "*/10 * * * * *";
pub(super) const PERIOD: Duration = secs(10);

/// Draws the settings and the jobs of a seed.
pub(super) struct Dice(Rng);

impl Dice {
    pub(super) const fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    pub(super) fn fork(&mut self) -> Self {
        Self::new(self.below(u64::MAX))
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    pub(super) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.0.pick(choices)
    }

    /// Picks one of the choices with a chance in percent.
    pub(super) fn maybe<T: Clone>(&mut self, chance: u64, choices: &[T]) -> Option<T> {
        (!choices.is_empty() && self.percent(chance)).then(|| self.pick(choices))
    }

    /// Returns a time from a tenth of `max` to `max`.
    pub(super) fn time(&mut self, max: Duration) -> Duration {
        max * (10 + self.below(91) as u32) / 100
    }
}

pub(super) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The settings that differ between seeds.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// For each process.
    pub(super) workers: usize,
    pub(super) mode: Mode,
    pub(super) max_attempts: u32,
    pub(super) max_age: Option<Duration>,
    pub(super) expire_after: Option<Duration>,
    pub(super) retention: Option<Retention>,
    pub(super) max_running: Option<u64>,
    pub(super) max_running_per_group: Option<u64>,
    pub(super) compensates: bool,
    pub(super) schedule: Option<Overlap>,
    /// Whether the callers begin with a backlog of slow jobs, and then push urgent ones.
    pub(super) has_flood: bool,
    /// Some checks are stricter without these.
    pub(super) has_commits: bool,
    pub(super) has_crashes: bool,
    /// The seed for the schedule's runs, which every process has to generate alike.
    runs: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Queue,
    SpawnedQueue,
    /// Both kinds, on one pool.
    Jobs,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Retention {
    After(Duration),
    Above(u64),
}

impl Settings {
    pub(super) fn generate(dice: &mut Dice) -> Self {
        let overlaps = [Overlap::Skip, Overlap::Skip, Overlap::Replace, Overlap::Queue];
        Self {
            workers: dice.pick(&[1, 2, 4]),
            mode: dice.pick(&[Mode::Queue, Mode::SpawnedQueue, Mode::Jobs]),
            max_attempts: dice.pick(&[2, 3, 5]),
            max_age: dice.maybe(25, &[secs(8), secs(20)]),
            expire_after: dice.maybe(10, &[secs(10)]),
            retention: dice.maybe(25, &[Retention::After(secs(6)), Retention::Above(1)]),
            max_running: dice.maybe(25, &[2, 3]),
            max_running_per_group: dice.maybe(25, &[1, 2]),
            compensates: dice.percent(50),
            schedule: dice.maybe(35, &overlaps),
            has_flood: dice.percent(20),
            has_commits: dice.percent(30),
            has_crashes: dice.percent(40),
            runs: dice.below(u64::MAX),
        }
    }

    /// Half of the pools batch their calls.
    pub(super) const fn batches_calls(&self) -> bool {
        self.runs & 1 == 0
    }

    pub(super) fn kinds(&self) -> &'static [&'static str] {
        if self.mode == Mode::Jobs { &KINDS } else { &KINDS[..1] }
    }

    /// Generates the schedule's run for the period with this number. Many are still delayed when the next one is due.
    pub(super) fn scheduled_task(&self, period: u64) -> Task {
        let dice = &mut Dice::new(self.runs ^ period);
        let mut task = Task::generate(dice, self, Token::Run(period));
        let delay = PERIOD + dice.time(PERIOD);
        let fail = Action::Fail(1, Failure::RetryAfter(delay));
        let delays = [Action::Sleep(delay), Action::Snooze(1, delay), fail, fail];
        if let Some(action) = dice.maybe(80, &delays) {
            task.script.insert(dice.below(task.script.len() as u64) as usize, action);
        }
        task
    }
}

/// Identifies a job. Its id doesn't, because replacements reuse that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Token {
    Push(u64),
    Run(u64),
}

/// The value of a job, which tells the handler what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) token: Token,
    pub(super) script: Vec<Action>,
    /// Without this, the handler never asks whether it was cancelled.
    pub(super) undo: Option<Undo>,
}

/// Where an action has a count, it has its effect only that many times, so every job ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    Work(Duration),
    Step(Duration),
    FailingStep(usize),
    ConcurrentSteps(Duration, Duration),
    Sleep(Duration),
    /// A short step with a sleep of this length as its timeout.
    Race(Duration),
    Checkpoints(u64),
    /// In quarters.
    Progress(u8),
    Snooze(usize, Duration),
    Fail(usize, Failure),
    /// Finishes the job as `finish_in` does, and then returns.
    Commit {
        gives_up: bool,
    },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    Error,
    RetryAfter(Duration),
    GiveUp,
    Panic,
    Hang,
}

/// How a main handler undoes its work: it runs a step, and returns `Ok` or `JobError::Cancelled`.
/// An `on_cancel` handler uses only `failures`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Undo {
    /// Whether it calls `is_cancelled` at its start, and not only after an error.
    pub(super) asks_first: bool,
    pub(super) failures: usize,
    pub(super) returns_ok: bool,
}

impl Task {
    pub(super) fn generate(dice: &mut Dice, settings: &Settings, token: Token) -> Self {
        let mut script: Vec<_> = (0..=dice.below(4)).flat_map(|_| actions(dice)).collect();
        if settings.has_commits && dice.percent(20) {
            script.push(Action::Commit { gives_up: dice.percent(70) });
        }
        let undo = Undo {
            asks_first: dice.percent(50),
            failures: dice.pick(&[0, 0, 1, 3]),
            returns_ok: dice.percent(50),
        };
        Self { token, script, undo: dice.maybe(50, &[undo]) }
    }
}

pub(super) const LONGEST_STEP: Duration = secs(1);

fn actions(dice: &mut Dice) -> Vec<Action> {
    let (short, long) = (dice.time(LONGEST_STEP), dice.time(secs(6)));
    let times = dice.pick(&[1, 1, 2, 3]);
    let action = match dice.below(20) {
        0..2 => Action::Work(short),
        // This may outlast a lease.
        2 => Action::Work(long),
        3..6 => Action::Step(short),
        6 => Action::FailingStep(times),
        7..9 => Action::ConcurrentSteps(short, dice.time(LONGEST_STEP)),
        9..11 => Action::Sleep(long),
        11 => return vec![Action::Race(secs(1)), Action::Sleep(long)],
        12 => Action::Checkpoints(times as u64),
        13..15 => Action::Snooze(times, long),
        15..17 => Action::Fail(times, Failure::Error),
        17 => Action::Fail(times, Failure::RetryAfter(long)),
        18 => Action::Fail(1, Failure::GiveUp),
        _ => Action::Fail(1, dice.pick(&[Failure::Panic, Failure::Hang])),
    };
    let progress = dice.maybe(15, &[1, 2, 3]).map(Action::Progress);
    progress.into_iter().chain([action]).collect()
}

/// The options of a push.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    pub(super) kind: &'static str,
    pub(super) key: Option<&'static str>,
    pub(super) group: Option<&'static str>,
    pub(super) priority: Priority,
    pub(super) delay: Duration,
    pub(super) replaces: bool,
    /// The argument of `replace_within`.
    pub(super) within: Option<Duration>,
}

impl Options {
    pub(super) fn generate(dice: &mut Dice, kind: &'static str) -> Self {
        Self {
            kind,
            key: dice.maybe(60, &KEYS),
            group: dice.maybe(50, &GROUPS),
            priority: dice.maybe(30, &[Priority::High, Priority::Low]).unwrap_or_default(),
            delay: if dice.percent(20) { dice.time(secs(6)) } else { Duration::ZERO },
            replaces: false,
            within: None,
        }
    }

    /// Generates the options of a job that replaces this one. Most keep its key, group and priority.
    pub(super) fn replacement(self, dice: &mut Dice) -> Self {
        let other = Self::generate(dice, self.kind);
        let options = if dice.percent(85) { Self { delay: other.delay, ..self } } else { other };
        Self { replaces: true, within: dice.maybe(30, &[secs(1), secs(5)]), ..options }
    }
}
