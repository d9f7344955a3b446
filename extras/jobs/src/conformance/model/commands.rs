//! Retries, cancellations and the other commands.

use std::collections::BTreeMap;
use std::mem::{replace, take};

use super::{Checked, Marks, Model, Place, Span, check, expect};
use crate::store::{Command, DelayReason};

impl Model {
    /// Records a command that has changed this many things. `compensates` is the setting of its caller.
    pub(in crate::conformance) fn commanded(
        &mut self,
        command: &Command,
        compensates: bool,
        changed: usize,
        span: Span,
    ) -> Checked {
        let expected = match command {
            Command::Pause => (!replace(&mut self.is_paused, true)).into(),
            Command::Resume => take(&mut self.is_paused).into(),
            Command::PauseGroup(name) => self.paused_groups.insert(name.clone()).into(),
            Command::ResumeGroup(name) => self.paused_groups.remove(name).into(),
            Command::Cancel(ids) => {
                ids.iter().filter(|id| self.cancelled(id, compensates, span)).count()
            }
            Command::Restart(ids) => ids.iter().filter(|id| self.restarted(id)).count(),
            Command::RemoveDead(ids) => {
                ids.iter().filter(|id| self.dead.contains(id) && self.removed(id, span)).count()
            }
            Command::Displace(ids) => return self.displaced(only(ids), changed, span),
            Command::RunNow(ids, reason) => return self.ran_now(only(ids), *reason, changed, span),
            Command::CancelIf(..) | Command::RemoveIf(..) => {
                unreachable!(
                    "the model's states can be uncertain, so only the rules use conditions"
                )
            }
            Command::DelayGroup(..) => {
                unreachable!("the wall clock jumps, so only the rules delay groups")
            }
        };
        expect("the result of the command", changed, expected)
    }

    /// Records a retry of a dead job.
    pub(in crate::conformance) fn requeued(&mut self, id: &str) {
        self.turn += 1;
        self.dead.retain(|other| other != id);
        let Some(known) = self.jobs.get_mut(id) else { return };
        (known.place, known.attempts) = (Place::Waiting { turn: Some(self.turn) }, (0, 0));
        known.marks.is_displaced = false;
        if let Some(key) = &known.job.key {
            self.keys.entry(key.clone()).or_default().push_back(id.to_owned());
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

    /// Records the removal of a job that is not running. Returns whether it counts.
    pub(in crate::conformance) fn removed(&mut self, id: &str, span: Span) -> bool {
        self.turn += 1;
        let is_live = self.jobs.get(id).is_some_and(|job| !job.has_ended());
        if is_live {
            self.drop_successor(id);
            self.finish(id, Place::Cancelled, span);
        }
        is_live
    }

    /// Records a cancellation. Returns whether it counts.
    fn cancelled(&mut self, id: &str, compensates: bool, span: Span) -> bool {
        self.turn += 1;
        self.drop_successor(id);
        let Some(job) = self.jobs.get_mut(id).filter(|job| !job.has_ended()) else { return false };
        if job.is_cancelling || job.marks.is_compensating {
            return false;
        }
        job.marks.is_flagged |= compensates;
        match job.place {
            Place::Running { .. } => job.is_cancelling = true,
            _ => self.cancel_or_compensate(id, span),
        }
        true
    }

    /// Ends a job as cancelled, unless it starts to compensate.
    pub(super) fn cancel_or_compensate(&mut self, id: &str, span: Span) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        if !job.marks.is_flagged || job.steps.is_empty() {
            return self.finish(id, Place::Cancelled, span);
        }
        (job.is_cancelling, job.attempts) = (false, (0, 0));
        job.marks = Marks {
            is_compensating: true,
            is_displaced: false,
            is_woken: false,
            ..take(&mut job.marks)
        };
        match job.place {
            Place::Dead => self.requeued(id),
            _ => job.place = Place::Waiting { turn: None },
        }
    }

    fn displaced(&mut self, id: &str, changed: usize, span: Span) -> Checked {
        if self.jobs.get(id).is_some_and(|job| job.marks.is_compensating) {
            return expect("the displaced jobs", changed, 0);
        }
        self.ran_now(id, Some(DelayReason::AwaitingRetry), changed, span)?;
        if let Some(job) = self.jobs.get_mut(id) {
            job.marks.is_displaced |= changed == 1;
        }
        Ok(())
    }

    /// The job may have come due just before the command, which only its result shows.
    fn ran_now(
        &mut self,
        id: &str,
        only: Option<DelayReason>,
        changed: usize,
        span: Span,
    ) -> Checked {
        self.turn += 1;
        let matching = self.jobs.get(id).filter(|job| {
            matches!(job.place, Place::Delayed(_))
                && only.is_none_or(|reason| reason == job.delay_reason)
        });
        let is_certain = matching.is_some_and(|job| !self.may_be_waiting(job, span.end));
        let range = usize::from(is_certain)..=usize::from(matching.is_some());
        check(range.contains(&changed), || format!("the result {changed} is not in {range:?}"))?;
        if let Some(job) = self.jobs.get_mut(id).filter(|_| changed == 1) {
            job.place = Place::Waiting { turn: Some(self.turn) };
            job.marks.is_woken |= job.delay_reason == DelayReason::Sleeping;
        }
        Ok(())
    }
}

fn only(ids: &[String]) -> &str {
    let [id] = ids else { unreachable!("the result must show which job has changed") };
    id
}
