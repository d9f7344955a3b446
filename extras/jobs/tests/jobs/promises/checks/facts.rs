//! What the checks conclude from a history. A fact is either certain, or only says what *may* have happened.

use std::time::Duration;

use mtaio_jobs::{DelayReason, Overlap};

use crate::promises::app::TIMEOUT;
use crate::promises::generator::{PERIOD, Token, ms};
use crate::promises::history::{At, Attempt, Call, End, History, JobLog, Note};
use crate::promises::requests::{Request, Scope, Verb};

/// The longest time between an event in a process and its counterpart in the store: a few calls, and late timers.
pub(super) const SLACK: Duration = ms(100);

/// A running handler learns of a cancellation "within about a second".
pub(super) const NOTICE: Duration = ms(1_200);

impl History {
    pub(super) fn accepted(&self) -> impl Iterator<Item = &JobLog> {
        self.jobs.values().filter(|job| job.is_new)
    }

    pub(super) fn attempts(&self) -> impl Iterator<Item = (&JobLog, &Attempt)> {
        self.jobs.values().flat_map(|job| job.attempts.iter().map(move |attempt| (job, attempt)))
    }

    /// The accepted jobs that have had this id, in push order.
    pub(super) fn with_id(&self, id: &str) -> Vec<&JobLog> {
        self.accepted().filter(|job| job.id == id).collect()
    }

    pub(super) fn replacement(&self, job: &JobLog) -> Option<&JobLog> {
        self.with_id(&job.id).into_iter().find(|other| other.task.token > job.task.token)
    }

    /// The calls with one of these verbs that may have affected a job.
    pub(super) fn calls_on(&self, job: &JobLog, verbs: &[Verb]) -> Vec<&Call> {
        // A bulk action may select a predecessor, and then affects its successor too.
        let is_in =
            |scope: &Scope| self.with_id(&job.id).iter().any(|job| scope.contains(job.options));
        let applies = |call: &&Call| match &call.request {
            // Cancelling a job again returns `false`, but drops its successor.
            Request::One(verb, id) => {
                verbs.contains(verb) && *id == job.id && (call.has_effect || *verb == Verb::Cancel)
            }
            Request::Many(verb, scope, _) => {
                verbs.contains(verb) && is_in(scope) && (call.has_effect || *verb == Verb::Cancel)
            }
            Request::Pause(_) | Request::Resume(_) => false,
        };
        let later = self.calls.iter().filter(|call| call.span.ended > job.pushed.began);
        later.filter(applies).collect()
    }

    /// Whether such a call may have affected a job between two times.
    pub(super) fn may_have(
        &self,
        job: &JobLog,
        verbs: &[Verb],
        from: Duration,
        to: Duration,
    ) -> bool {
        let overlaps = |call: &&Call| call.span.ended.time >= from && call.span.began.time <= to;
        self.calls_on(job, verbs).iter().any(overlaps)
    }

    pub(super) fn may_have_by(&self, job: &JobLog, verbs: &[Verb], time: Duration) -> bool {
        self.may_have(job, verbs, Duration::ZERO, time)
    }

    pub(super) fn may_ever_have(&self, job: &JobLog, verbs: &[Verb]) -> bool {
        !self.calls_on(job, verbs).is_empty()
    }

    /// When the first call with this verb and the job's id returned. It has certainly reached the job.
    pub(super) fn certainly(&self, job: &JobLog, verb: Verb) -> Option<At> {
        let calls = self.calls_on(job, &[verb]);
        let call = calls.iter().find(|call| matches!(call.request, Request::One(..)))?;
        Some(call.span.ended)
    }

    /// Whether a caller or the schedule may have cancelled or removed a job by this time.
    pub(super) fn may_be_stopped(&self, job: &JobLog, time: Duration) -> bool {
        let is_replaced = self.settings.schedule == Some(Overlap::Replace)
            && next_run(job).is_some_and(|due| due <= time);
        is_replaced || self.may_have_by(job, &[Verb::Cancel, Verb::Remove], time)
    }

    /// Whether a job has died for good, and may then have been removed in bulk or by the workers.
    pub(super) fn may_be_pruned(&self, job: &JobLog) -> bool {
        let Some(hook) = job.hooks.last() else { return false };
        let retries = self.calls_on(job, &[Verb::Retry, Verb::Restart]);
        let is_retried =
            |call: &&Call| matches!(call.request, Request::One(..)) && call.span.began > hook.at;
        let stayed_dead = !retries.iter().any(is_retried)
            && job.attempts.iter().all(|attempt| attempt.span.began < hook.at);
        let in_bulk = self.may_have(job, &[Verb::RemoveDead], hook.at.time, Duration::MAX);
        stayed_dead && (in_bulk || self.settings.retention.is_some())
    }

    /// Whether a process has crashed by this time. It may have taken any job with it, even before calling the handler.
    pub(super) fn has_crashed_by(&self, time: Duration) -> bool {
        self.exits.values().any(|exit| exit.report.is_none() && exit.time <= time)
    }

    /// Whether a process lived long enough to store what happened in it at this point.
    pub(super) fn outlives(&self, process: usize, at: At) -> bool {
        self.exits.get(&process).is_none_or(|exit| exit.time > at.time + SLACK)
    }

    pub(super) fn is_confirmed(&self, attempt: &Attempt) -> bool {
        self.outlives(attempt.process, attempt.span.ended)
    }
}

/// The calls that can end a delay with this reason.
pub(super) const fn run_now(reason: DelayReason) -> [Verb; 2] {
    [Verb::RunNow(None), Verb::RunNow(Some(reason))]
}

/// For a run of the schedule, when the next one is due.
pub(super) fn next_run(job: &JobLog) -> Option<Duration> {
    match job.task.token {
        Token::Run(period) => Some(PERIOD * (period as u32 + 1)),
        Token::Push(_) => None,
    }
}

impl JobLog {
    pub(super) fn last_attempt_before(&self, at: At) -> Option<&Attempt> {
        self.attempts.iter().rfind(|attempt| attempt.span.began < at)
    }

    /// Whether a step, a sleep or a checkpoint may have been stored by this time.
    pub(super) fn may_have_steps(&self, time: Duration) -> bool {
        self.notes().any(|(at, note)| {
            use Note::{Checkpoints, Sleeps, StepRuns};
            at.time <= time && matches!(note, StepRuns(..) | Sleeps(..) | Checkpoints(_))
        })
    }
}

impl Attempt {
    /// When the job was released: a handler that has committed no longer holds it.
    pub(super) fn released(&self) -> At {
        self.noted(&Note::Commits).unwrap_or(self.span.ended)
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.end == End::Ok || self.noted(&Note::Commits).is_some()
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.end == End::Dropped && self.span.ended.time + SLACK >= self.span.began.time + TIMEOUT
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.end, End::Failed(_)) || self.has_timed_out()
    }

    pub(super) fn fell_asleep(&self) -> bool {
        self.end == End::Dropped && matches!(self.notes.last(), Some((_, Note::Sleeps(..))))
    }
}
