//! A model of the jobs that a store should hold after a series of calls.
//!
//! A job's state can depend on exactly when a call took effect, or on whether a lost call took effect at all. So the model
//! tracks both what is possible and what is certain. This file has the transitions of pushes and attempts, `commands` has
//! the others, `take` decides which jobs a take may return, and `compare` checks what the store reports.

mod commands;
mod compare;
mod take;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mtaio_runtime::Instant;

use super::ROUNDING;
use crate::store::{
    DelayReason, End, Ended, GroupLimits, Hold, NewJob, QueueInfo, Start, StoredStep, Update,
};

pub(super) struct Model {
    lease: Duration,
    limits: GroupLimits,
    pub(super) wall_clock: WallClock,
    pub(super) jobs: BTreeMap<String, Known>,
    /// The per-key queues. An id that occurs twice also marks the place of its successor.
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
    pub(super) steps: BTreeMap<String, Vec<u8>>,
    result: Option<Vec<u8>>,
    successor: Option<NewJob>,
    /// It was cancelled during the attempt that is running.
    pub(super) is_cancelling: bool,
    /// Why it was last delayed.
    pub(super) delay_reason: DelayReason,
    pub(super) marks: Marks,
}

/// A job's flags and history.
#[derive(Default)]
pub(super) struct Marks {
    /// It compensates if it is cancelled while it has steps.
    is_flagged: bool,
    pub(super) is_compensating: bool,
    is_displaced: bool,
    is_woken: bool,
    was_postponed: Option<bool>,
    history: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Ready to be taken, or behind other jobs with the same key.
    Waiting {
        /// When it became ready, if that is certain.
        turn: Option<u64>,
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
    fn new(job: NewJob, place: Place) -> Self {
        Self {
            job,
            place,
            attempts: (0, 0),
            error: None,
            progress: None,
            steps: BTreeMap::new(),
            result: None,
            successor: None,
            is_cancelling: false,
            delay_reason: DelayReason::Scheduled,
            marks: Marks::default(),
        }
    }

    pub(super) const fn is_running(&self) -> bool {
        matches!(self.place, Place::Running { .. })
    }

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

    /// The reply to an update from the attempt that holds it.
    pub(super) const fn hold(&self) -> Hold {
        if self.is_cancelling || self.marks.is_compensating { Hold::Cancelled } else { Hold::Held }
    }

    /// Updates what an outcome changes besides the job's place.
    fn record_outcome(&mut self, end: &End) {
        if let End::Failed { error, .. }
        | End::GivenUp { error, .. }
        | End::Postponed { reason: error, .. } = end
        {
            self.error = Some(error.clone());
            self.marks.was_postponed = Some(matches!(end, End::Postponed { .. }));
        }
        if let End::GivenBack | End::Postponed { .. } | End::Snoozed { .. } = end {
            self.attempts = (self.attempts.0 - 1, self.attempts.1 - 1);
        }
        if !end.history().is_empty() {
            self.marks.history = end.history().to_vec();
        }
        self.marks.is_displaced &= !matches!(end, End::Failed { .. } | End::Snoozed { .. });
        self.marks.is_woken &= !matches!(end, End::Snoozed { .. });
        self.delay_reason = match end {
            End::Snoozed { is_sleep: true, .. } => DelayReason::Sleeping,
            End::Snoozed { .. } => DelayReason::Snoozed,
            _ => DelayReason::AwaitingRetry,
        };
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

    /// The attempt whose job would end or be taken over if its lease expired. The test keeps at most one, and makes its
    /// lease last.
    pub(super) fn pinned(&self) -> Option<Start> {
        self.starts()
            .into_iter()
            .find(|start| self.jobs[&start.id].is_cancelling || self.yields_to_successor(&start.id))
    }

    /// Whether a job's successor takes over as soon as the job is not running.
    fn yields_to_successor(&self, id: &str) -> bool {
        let yields = |job: &Known| job.successor.is_some() && job.steps.is_empty();
        self.jobs.get(id).is_some_and(yields)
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
            Some(old) if old.has_started() => self.set_successor(job, span),
            Some(old)
                if matches!(old.place, Place::Waiting { .. }) && keeps_place(&old.job, &job) =>
            {
                *old = Known::new(job, old.place);
            }
            Some(_) => {
                self.leave(&job.id);
                self.insert(job, span);
            }
        }
        Ok(())
    }

    /// A successor is always due here.
    fn set_successor(&mut self, job: NewJob, span: Span) {
        let id = job.id.clone();
        let old = &self.jobs[&id];
        let has_place = job.key == old.job.key;
        if !old.successor.as_ref().is_some_and(|earlier| keeps_place(earlier, &job)) {
            self.drop_successor(&id);
            if let Some(key) = job.key.clone().filter(|_| has_place) {
                self.keys.entry(key).or_default().push_back(id.clone());
            }
        }
        let Some(old) = self.jobs.get_mut(&id) else { return };
        old.successor = Some(job);
        if !old.is_running() && self.yields_to_successor(&id) {
            self.take_over(&id, span);
        }
    }

    fn drop_successor(&mut self, id: &str) {
        let Some(known) = self.jobs.get_mut(id) else { return };
        known.successor = None;
        if let Some(line) = known.job.key.as_ref().and_then(|key| self.keys.get_mut(key)) {
            let mut is_first = true;
            line.retain(|other| other != id || std::mem::take(&mut is_first));
        }
    }

    /// Replaces a job with its successor.
    fn take_over(&mut self, id: &str, span: Span) {
        let Some(successor) = self.jobs.get_mut(id).and_then(|job| job.successor.take()) else {
            return;
        };
        self.leave(id);
        self.insert(successor, span);
    }

    /// A delayed job has no key here: the order in which it would join its per-key queue is not certain.
    fn insert(&mut self, job: NewJob, span: Span) {
        let place = if job.delay.is_zero() {
            Place::Waiting { turn: Some(self.turn) }
        } else {
            Place::Delayed(span.after(job.delay))
        };
        let line = job.key.clone().map(|key| self.keys.entry(key).or_default());
        // A successor may have its place already.
        if let Some(line) = line.filter(|line| !line.contains(&job.id)) {
            line.push_back(job.id.clone());
        }
        self.jobs.insert(job.id.clone(), Known::new(job, place));
    }

    /// Takes a job out of the dead jobs or its per-key queue. The next job with its key gets a new turn.
    fn leave(&mut self, id: &str) {
        self.dead.retain(|other| other != id);
        let key = self.jobs.get(id).and_then(|known| known.job.key.as_ref());
        let Some(line) = key.and_then(|key| self.keys.get_mut(key)) else { return };
        let Some(position) = line.iter().position(|other| other == id) else { return };
        line.remove(position);
        let next = line.front().filter(|_| position == 0);
        if let Some(next) = next.and_then(|id| self.jobs.get_mut(id)) {
            next.place = Place::Waiting { turn: Some(self.turn) };
        }
    }

    /// Makes a job dead, succeeded or cancelled, or pushes its successor instead.
    fn finish(&mut self, id: &str, place: Place, span: Span) {
        if self.jobs.get(id).is_some_and(|job| job.successor.is_some()) {
            return self.take_over(id, span);
        }
        self.leave(id);
        let Some(job) = self.jobs.get_mut(id) else { return };
        (job.place, job.is_cancelling) = (place, false);
        if place == Place::Dead {
            self.dead.push(id.to_owned());
        }
    }

    /// Records outcomes, and returns those that are overruled.
    ///
    /// A store may push a successor only after the remaining outcomes of the call, so those belong to the same event.
    pub(super) fn all_ended(&mut self, outcomes: &[Ended], span: Span) -> Vec<(u64, Hold)> {
        let (mut has_successor, mut overruled) = (false, Vec::new());
        for ended in outcomes {
            self.turn += u64::from(!has_successor);
            let job = self.jobs.get(&ended.start.id);
            has_successor |= job.is_some_and(|job| job.successor.is_some());
            overruled.extend(self.ended(ended, span).map(|reason| (ended.start.fence, reason)));
        }
        overruled
    }

    fn ended(&mut self, Ended { start, end }: &Ended, span: Span) -> Option<Hold> {
        let (id, yields) = (&start.id, self.yields_to_successor(&start.id));
        let is_held = |job: &&mut Known| matches!(job.place, Place::Running { fence, .. } if fence == start.fence);
        let Some(job) = self.jobs.get_mut(id).filter(is_held) else { return Some(Hold::Lost) };
        job.record_outcome(end);
        match end {
            End::Finished | End::Succeeded { .. } if job.marks.is_compensating => {
                self.finish(id, Place::Cancelled, span);
                return Some(Hold::Cancelled);
            }
            End::Finished => self.finish(id, Place::Succeeded, span),
            End::Succeeded { result } => {
                job.result = Some(result.clone());
                self.finish(id, Place::Succeeded, span);
            }
            _ if job.is_cancelling => {
                self.cancel_or_compensate(id, span);
                return Some(Hold::Cancelled);
            }
            _ if yields => self.take_over(id, span),
            End::GivenUp { .. } => self.finish(id, Place::Dead, span),
            End::GivenBack => job.place = Place::Waiting { turn: Some(self.turn) },
            End::Failed { retry_after: delay, .. }
            | End::Postponed { delay, .. }
            | End::Snoozed { delay, .. } => job.place = Place::Delayed(span.after(*delay)),
        }
        None
    }

    /// Records the reply to an update or a renewal from a caller with these settings.
    pub(super) fn updated(
        &mut self,
        update: &Update,
        reply: Hold,
        caller: &QueueInfo,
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
                self.cancel_or_compensate(id, span);
            } else if self.yields_to_successor(id) {
                self.take_over(id, span);
            }
            return Ok(());
        }
        expect("the reply", reply, job.hold())?;
        if update.renews {
            job.place = Place::Running { fence, lease: span.after(caller.lease) };
            job.progress = update.progress.or(job.progress);
            for step in &update.steps {
                job.steps.insert(step.name.clone(), step.value.clone());
                (job.attempts, job.marks.is_woken) = ((1, 1), false);
                job.marks.is_flagged |= caller.compensates;
            }
        }
        self.check_caps(span.end)
    }
}

/// Whether a replacement gets the place of a job that is due.
fn keeps_place(old: &NewJob, new: &NewJob) -> bool {
    new.delay.is_zero()
        && (&old.key, &old.group, old.priority) == (&new.key, &new.group, new.priority)
}
