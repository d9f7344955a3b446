//! What the handlers, the callers and the operators have observed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use mtaio_jobs::{JobState, JobStatus};

use super::generator::{Options, Settings, Task, Token};
use super::requests::Request;

/// A point in the history. Points at the same virtual time are ordered too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct At {
    pub(super) time: Duration,
    pub(super) number: u64,
}

impl fmt::Debug for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s", self.time.as_secs_f64())
    }
}

/// Something took effect between these points.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) began: At,
    pub(super) ended: At,
}

#[derive(Clone, Debug)]
pub(super) struct History {
    pub(super) settings: Settings,
    /// The jobs that were pushed, including those that were deduplicated.
    pub(super) jobs: BTreeMap<Token, JobLog>,
    /// The calls other than pushes, in order. They don't overlap with each other, or with the caller's pushes.
    pub(super) calls: Vec<Call>,
    pub(super) statuses: Vec<(Span, JobStatus)>,
    pub(super) waits: Vec<(Span, JobStatus)>,
    /// The calls of `around_attempt`, in order.
    pub(super) wrappers: Vec<Wrapper>,
    /// By the number of the process.
    pub(super) exits: BTreeMap<usize, Exit>,
    /// The status of each id once all workers have stopped.
    pub(super) final_states: BTreeMap<String, JobStatus>,
    /// The ids in the list of dead jobs at that time.
    pub(super) dead: Vec<String>,
    /// A description of each event, with the id that it concerns.
    pub(super) lines: Vec<(At, Option<String>, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct JobLog {
    pub(super) id: String,
    pub(super) task: Task,
    pub(super) options: Options,
    pub(super) pushed: Span,
    /// The status of the id just before the push, and its state in the receipt. A schedule reports neither.
    pub(super) around_push: Option<(JobStatus, JobState)>,
    pub(super) is_new: bool,
    pub(super) attempts: Vec<Attempt>,
    pub(super) hooks: Vec<Hook>,
}

/// A call of the handler.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) process: usize,
    pub(super) fence: u64,
    pub(super) age: Duration,
    pub(super) span: Span,
    pub(super) notes: Vec<(At, Note)>,
    pub(super) end: End,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Note {
    /// The function of a step was called, with this idempotency key.
    StepRuns(String, String),
    /// The function of a step has returned this value, which no other call returns.
    StepWrites(String, u64),
    StepReturns(String, u64),
    /// A step, a sleep or a checkpoint has failed with `JobError::Cancelled`.
    Refused(String),
    Sleeps(String, Duration),
    Wakes(String),
    RaceWon {
        name: String,
        by_step: bool,
    },
    CursorIs(u64),
    Checkpoints(u64),
    Checkpointed(u64),
    Progress(f64),
    /// The action with this index makes the attempt fail or snooze.
    Trips(usize),
    Commits,
    /// The handler knows of the cancellation, and compensates.
    Undoes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Ok,
    /// An error, with the delay that it asks for, or a panic.
    Failed(Duration),
    GaveUp,
    Snoozed(Duration),
    /// The handler has returned `JobError::Cancelled`.
    Cancelled,
    Dropped,
}

/// A call of `around_attempt`.
#[derive(Clone, Debug)]
pub(super) struct Wrapper {
    pub(super) at: At,
    pub(super) id: String,
    pub(super) group: Option<String>,
    /// The header that `before_push` has set.
    pub(super) trace: Option<String>,
    /// Whether the handler has returned `Ok`, if it has returned.
    pub(super) is_ok: Option<bool>,
}

/// A call of `on_dead`.
#[derive(Clone, Debug)]
pub(super) struct Hook {
    pub(super) at: At,
    pub(super) process: usize,
    /// The values that `FailedJob::step` has returned.
    pub(super) steps: BTreeMap<String, u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) span: Span,
    pub(super) request: Request,
    /// Whether the call has returned `true`, or a count above 0.
    pub(super) has_effect: bool,
}

/// The end of a process.
#[derive(Clone, Debug)]
pub(super) struct Exit {
    /// When it crashed, or when its drain expired.
    pub(super) time: Duration,
    /// `None` after a crash.
    pub(super) report: Option<Report>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub(super) succeeded: u64,
    pub(super) given_up: u64,
}

impl History {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            jobs: BTreeMap::new(),
            calls: Vec::new(),
            statuses: Vec::new(),
            waits: Vec::new(),
            wrappers: Vec::new(),
            exits: BTreeMap::new(),
            final_states: BTreeMap::new(),
            dead: Vec::new(),
            lines: Vec::new(),
        }
    }

    pub(super) fn job(&mut self, token: Token) -> &mut JobLog {
        self.jobs.get_mut(&token).expect("the job should be recorded")
    }

    /// Describes the events that concern these ids or the whole queue.
    pub(super) fn story(&self, ids: &[&str]) -> String {
        let mut story = format!("{:?}\n", self.settings);
        for (at, id, text) in &self.lines {
            if id.as_deref().is_none_or(|id| ids.contains(&id)) {
                let (time, id) = (at.time.as_secs_f64(), id.as_deref().unwrap_or("*"));
                story += &format!("{time:8.3} {id:6} {text}\n");
            }
        }
        story
    }
}

impl JobLog {
    pub(super) fn new(id: String, task: Task, options: Options, at: At) -> Self {
        let (pushed, attempts, hooks) = (Span { began: at, ended: at }, Vec::new(), Vec::new());
        Self { id, task, options, pushed, around_push: None, is_new: true, attempts, hooks }
    }

    /// The notes of all attempts, in order.
    pub(super) fn notes(&self) -> impl Iterator<Item = &(At, Note)> {
        self.attempts.iter().flat_map(|attempt| &attempt.notes)
    }
}

impl Attempt {
    pub(super) fn is_running(&self) -> bool {
        self.span.began == self.span.ended
    }

    /// Returns when the attempt first made this note.
    pub(super) fn noted(&self, note: &Note) -> Option<At> {
        self.notes.iter().find(|(_, other)| other == note).map(|(at, _)| *at)
    }
}
