//! A model of the jobs that a store should hold after a series of calls.
//!
//! A job's state can depend on exactly when a call took effect, or on whether a lost call took effect at all. So the model
//! tracks both what is possible and what is certain. This file has the transitions, `take` decides which jobs a take may
//! return, and `compare` checks what the store reports.

mod compare;
mod take;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::ROUNDING;
use crate::store::{Command, End, Ended, GroupLimits, Hold, NewJob, Start, StoredStep, Update};

pub(super) struct Model {
    lease: Duration,
    limits: GroupLimits,
    pub(super) wall_clock: WallClock,
    pub(super) jobs: BTreeMap<String, Known>,
    /// The per-key queues.
    keys: BTreeMap<String, VecDeque<String>>,
    /// The dead jobs, in the order in which they died.
    dead: Vec<String>,
    pub(super) is_paused: bool,
    pub(super) paused_groups: BTreeSet<String>,
    /// Counts events. Jobs that become ready in the same event may be taken in any order.
    turn: u64,
    fence: u64,
}

/// The effect of the wall clock on delays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WallClock {
    Steady,
    /// A delay may end early or late.
    Jumped,
    PastAllDelays,
}

pub(super) struct Known {
    pub(super) job: NewJob,
    pub(super) place: Place,
    /// The minimum and maximum possible number of attempts.
    attempts: (u32, u32),
    error: Option<String>,
    progress: Option<u32>,
    steps: BTreeMap<String, Vec<u8>>,
    result: Option<Vec<u8>>,
    successor: Option<NewJob>,
    is_cancelling: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Ready to be taken, or behind other jobs with the same key.
    Waiting {
        turn: u64,
    },
    Delayed(Deadline),
    /// It was taken. Its lease may have expired since.
    Running {
        fence: u64,
        lease: Deadline,
    },
    /// A lost call may have taken it. It is ready from `certain` on, unless it `is_delayed` and the wall clock has jumped.
    MaybeRunning {
        certain: Instant,
        is_delayed: bool,
    },
    Dead,
    Succeeded,
    Cancelled,
}

/// A time in the store. It may have come from `possible` on, and has come from `certain` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadline {
    possible: Instant,
    certain: Instant,
}

/// When a call was made, and when it returned.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) start: Instant,
    pub(super) end: Instant,
}

impl Span {
    fn after(self, period: Duration) -> Deadline {
        Deadline { possible: self.start + period - ROUNDING, certain: self.end + period + ROUNDING }
    }
}

pub(super) type Checked = Result<(), String>;

fn check(holds: bool, message: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(message()) }
}

pub(super) fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Checked {
    check(found == expected, || format!("{what}: {found:?}, expected {expected:?}"))
}

impl Known {
    pub(super) const fn has_ended(&self) -> bool {
        matches!(self.place, Place::Succeeded | Place::Cancelled)
    }

    /// Whether it is waiting, delayed or running.
    pub(super) const fn is_pending(&self) -> bool {
        !self.has_ended() && !matches!(self.place, Place::Dead)
    }

    /// Whether a replacement would become its successor.
    pub(super) fn has_started(&self) -> bool {
        self.is_pending()
            && (self.attempts.0 > 0 || !self.steps.is_empty() || self.successor.is_some())
    }

    fn has_steps(&self, steps: &[StoredStep]) -> bool {
        steps.len() == self.steps.len()
            && steps.iter().all(|step| self.steps.get(&step.name) == Some(&step.value))
    }
}

impl Model {
    pub(super) const fn new(lease: Duration, limits: GroupLimits) -> Self {
        Self {
            lease,
            limits,
            wall_clock: WallClock::Steady,
            jobs: BTreeMap::new(),
            keys: BTreeMap::new(),
            dead: Vec::new(),
            is_paused: false,
            paused_groups: BTreeSet::new(),
            turn: 0,
            fence: 0,
        }
    }

    /// The attempts that have not reported an outcome, and whose jobs have not been taken again.
    pub(super) fn starts(&self) -> Vec<Start> {
        let start = |(id, job): (&String, &Known)| match job.place {
            Place::Running { fence, .. } => Some(Start { id: id.clone(), fence }),
            _ => None,
        };
        self.jobs.iter().filter_map(start).collect()
    }

    /// The running attempt whose job was cancelled. The test keeps at most one.
    pub(super) fn cancelling(&self) -> Option<Start> {
        self.starts().into_iter().find(|start| self.jobs[&start.id].is_cancelling)
    }

    /// Leases may expire early after a crash, because the store may know that no other process is using it.
    pub(super) fn crashed(&mut self, now: Instant) {
        for job in self.jobs.values_mut() {
            if let Place::Running { lease, .. } = &mut job.place {
                lease.possible = lease.possible.min(now);
            }
        }
    }

    pub(super) fn pushed(&mut self, job: NewJob, is_new: bool, span: Span) -> Checked {
        self.turn += 1;
        let old = self.jobs.get_mut(&job.id);
        expect("`is_new`", is_new, old.is_none() || job.replace.is_some())?;
        match old {
            None => self.insert(job, span),
            Some(_) if !is_new => {}
            Some(old) if old.has_started() => old.successor = Some(job),
            Some(old) => {
                let keeps_position = matches!(old.place, Place::Waiting { .. })
                    && job.delay.is_zero()
                    && (&old.job.key, &old.job.group) == (&job.key, &job.group)
                    && old.job.priority == job.priority;
                if keeps_position {
                    (old.job, old.error, old.progress) = (job, None, None);
                } else {
                    self.leave(&job.id);
                    self.insert(job, span);
                }
            }
        }
        Ok(())
    }

    /// A delayed job has no key here: the order in which it would join its per-key queue is not certain.
    fn insert(&mut self, job: NewJob, span: Span) {
        let place = if job.delay.is_zero() {
            Place::Waiting { turn: self.turn }
        } else {
            Place::Delayed(span.after(job.delay))
        };
        if let Some(key) = &job.key {
            self.keys.entry(key.clone()).or_default().push_back(job.id.clone());
        }
        let known = Known {
            job,
            place,
            attempts: (0, 0),
            error: None,
            progress: None,
            steps: BTreeMap::new(),
            result: None,
            successor: None,
            is_cancelling: false,
        };
        self.jobs.insert(known.job.id.clone(), known);
    }

    /// Takes a job out of the dead jobs or its per-key queue. The next job with its key gets a new turn.
    fn leave(&mut self, id: &str) {
        self.dead.retain(|other| other != id);
        let key = self.jobs.get(id).and_then(|known| known.job.key.as_ref());
        let Some(line) = key.and_then(|key| self.keys.get_mut(key)) else { return };
        let was_first = line.front().is_some_and(|first| first == id);
        line.retain(|other| other != id);
        if let Some(next) = line.front().filter(|_| was_first).and_then(|id| self.jobs.get_mut(id))
        {
            next.place = Place::Waiting { turn: self.turn };
        }
    }

    /// Makes a job dead, succeeded or cancelled, or pushes its successor instead.
    fn finish(&mut self, id: &str, place: Place, span: Span) {
        self.leave(id);
        let Some(job) = self.jobs.get_mut(id) else { return };
        (job.place, job.is_cancelling) = (place, false);
        match job.successor.take() {
            Some(successor) => self.insert(successor, span),
            None if place == Place::Dead => self.dead.push(id.to_owned()),
            None => {}
        }
    }

    /// A store may push a successor only after the remaining outcomes of the call, so those belong to the same event.
    fn all_ended(&mut self, outcomes: &[Ended], span: Span) {
        let mut has_successor = false;
        for ended in outcomes {
            self.turn += u64::from(!has_successor);
            let job = self.jobs.get(&ended.start.id);
            has_successor |= job.is_some_and(|job| job.successor.is_some());
            self.ended(ended, span);
        }
    }

    fn ended(&mut self, Ended { start, end }: &Ended, span: Span) {
        let Some(job) = self.jobs.get_mut(&start.id) else { return };
        if !matches!(job.place, Place::Running { fence, .. } if fence == start.fence) {
            return;
        }
        if let End::Failed { error, .. }
        | End::GivenUp { error, .. }
        | End::Postponed { reason: error, .. } = end
        {
            job.error = Some(error.clone());
        }
        if let End::GivenBack | End::Postponed { .. } | End::Snoozed { .. } = end {
            job.attempts = (job.attempts.0 - 1, job.attempts.1 - 1);
        }
        match end {
            End::Finished => self.finish(&start.id, Place::Succeeded, span),
            End::Succeeded { result } => {
                job.result = Some(result.clone());
                self.finish(&start.id, Place::Succeeded, span);
            }
            _ if job.is_cancelling => self.finish(&start.id, Place::Cancelled, span),
            End::GivenUp { .. } => self.finish(&start.id, Place::Dead, span),
            End::GivenBack => job.place = Place::Waiting { turn: self.turn },
            End::Failed { retry_after: delay, .. }
            | End::Postponed { delay, .. }
            | End::Snoozed { delay, .. } => job.place = Place::Delayed(span.after(*delay)),
        }
    }

    /// Records the reply to an update or a renewal, which asked for a lease of this length.
    pub(super) fn updated(
        &mut self,
        update: &Update,
        reply: Hold,
        length: Duration,
        span: Span,
    ) -> Checked {
        self.turn += 1;
        let id = &update.start.id;
        let job = self.jobs.get_mut(id).ok_or("the job is unknown")?;
        let Place::Running { fence, lease } = job.place else {
            return Err("it is not running".into());
        };
        if reply == Hold::Lost {
            check(lease.possible <= span.end, || format!("job {id} was lost within its lease"))?;
            if job.is_cancelling {
                self.finish(id, Place::Cancelled, span);
            }
            return Ok(());
        }
        expect("the reply", reply, if job.is_cancelling { Hold::Cancelled } else { Hold::Held })?;
        if update.renews {
            job.place = Place::Running { fence, lease: span.after(length) };
            job.progress = update.progress.or(job.progress);
            for step in &update.steps {
                job.steps.insert(step.name.clone(), step.value.clone());
                job.attempts = (1, 1);
            }
        }
        self.check_caps(span.end)
    }

    /// Records a retry of a dead job.
    pub(super) fn requeued(&mut self, id: &str) {
        self.turn += 1;
        self.dead.retain(|other| other != id);
        let Some(known) = self.jobs.get_mut(id) else { return };
        (known.place, known.attempts) = (Place::Waiting { turn: self.turn }, (0, 0));
        if let Some(key) = &known.job.key {
            self.keys.entry(key.clone()).or_default().push_back(id.to_owned());
        }
    }

    /// Records a cancellation, or the removal of a job that is not running. Returns whether it counts.
    pub(super) fn cancelled(&mut self, id: &str, span: Span) -> bool {
        self.turn += 1;
        let Some(job) = self.jobs.get_mut(id).filter(|job| !job.has_ended()) else { return false };
        job.successor = None;
        if let Place::Running { .. } = job.place {
            return !std::mem::replace(&mut job.is_cancelling, true);
        }
        self.finish(id, Place::Cancelled, span);
        true
    }

    /// Records a command, and returns how many things it should have changed.
    pub(super) fn commanded(&mut self, command: &Command, span: Span) -> usize {
        match command {
            Command::Displace(_) | Command::RemoveDead(_) | Command::RunNow(..) => return 0,
            Command::Pause => (!std::mem::replace(&mut self.is_paused, true)).into(),
            Command::Resume => std::mem::take(&mut self.is_paused).into(),
            Command::PauseGroup(name) => self.paused_groups.insert(name.clone()).into(),
            Command::ResumeGroup(name) => self.paused_groups.remove(name).into(),
            Command::Cancel(ids) => ids.iter().filter(|id| self.cancelled(id, span)).count(),
            Command::Restart(ids) => ids.iter().filter(|id| self.restarted(id)).count(),
            Command::DelayGroup(..) => {
                unreachable!("the wall clock jumps, so only the rules delay groups")
            }
        }
    }

    fn restarted(&mut self, id: &str) -> bool {
        let Some(job) = self.jobs.get_mut(id).filter(|job| job.place == Place::Dead) else {
            return false;
        };
        (job.steps, job.progress) = (BTreeMap::new(), None);
        self.requeued(id);
        true
    }
}
