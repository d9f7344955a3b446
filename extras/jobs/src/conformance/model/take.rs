//! Which jobs a take may return, and which it must.

use std::collections::BTreeMap;

use mtaio_runtime::Instant;

use super::{Checked, Known, Model, Place, Span, WallClock, check, expect};
use crate::store::{Priority, QueueInfo, Started};

impl Model {
    /// Records a take that asked for up to `limit` jobs, and returned `taken`. Its outcomes are recorded already.
    pub(in crate::conformance) fn took(
        &mut self,
        taken: &[Started],
        limit: usize,
        caller: &QueueInfo,
        span: Span,
    ) -> Checked {
        check(taken.len() <= limit, || format!("{} jobs exceed the limit", taken.len()))?;
        let mut overtakes = BTreeMap::<Priority, u64>::new();
        for job in taken {
            let overtaken =
                self.certainly_eligible(span).find(|other| other.job.priority > job.priority);
            if let Some(other) = overtaken {
                // In this test, a priority is only overdue in a take that has a quota for it.
                let count = overtakes.entry(job.priority).or_default();
                *count += 1;
                let is_allowed = caller.overdue_quota(job.priority) >= Some(*count);
                check(is_allowed, || format!("job {}: it overtook job {}", job.id, other.job.id))?;
            }
            self.started(job, span).map_err(|message| format!("job {}: {message}", job.id))?;
        }
        self.check_caps(span.end)?;
        match self.certainly_eligible(span).next().filter(|_| taken.len() < limit) {
            Some(known) => Err(format!("job {} should have been taken", known.job.id)),
            None => Ok(()),
        }
    }

    /// Records a take whose reply was lost, so it may have taken any job that was available.
    pub(in crate::conformance) fn may_have_taken(&mut self, span: Span) {
        let is_available = |known: &&Known| self.may_be_taken(known, span.end);
        let ids: Vec<_> =
            self.jobs.values().filter(is_available).map(|job| job.job.id.clone()).collect();
        let lease_end = span.after(self.lease).certain;
        for id in ids {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            let (certain, is_delayed) = match job.place {
                Place::Delayed(due) => (due.certain, true),
                Place::Running { lease, .. } => (lease.certain, false),
                Place::MaybeRunning { certain, is_delayed } => (certain, is_delayed),
                _ => (lease_end, false),
            };
            job.attempts.1 += 1;
            job.place = Place::MaybeRunning { certain: certain.max(lease_end), is_delayed };
        }
    }

    fn started(&mut self, job: &Started, span: Span) -> Checked {
        let known = self.jobs.get(&job.id).ok_or("it was never pushed")?;
        check(self.may_be_taken(known, span.end), || {
            format!("it can't be taken now: it is {:?}", known.place)
        })?;
        if let Some(other) =
            self.certainly_eligible(span).find(|other| self.precedes(other, known, span))
        {
            return Err(format!("it overtook job {}", other.job.id));
        }
        check(job.fence > self.fence, || {
            format!("its fencing token doesn't exceed {}", self.fence)
        })?;
        let attempts = known.attempts.0 + 1..=known.attempts.1 + 1;
        check(attempts.contains(&job.attempt), || format!("its attempt is not in {attempts:?}"))?;
        let pushed = &known.job;
        expect("(payload, key)", (&job.payload, &job.key), (&pushed.payload, &pushed.key))?;
        expect("(group, priority)", (&job.group, job.priority), (&pushed.group, pushed.priority))?;
        expect("the attributes", &job.attributes, &pushed.attributes)?;
        check(known.has_steps(&job.steps), || format!("its steps are not {:?}", known.steps))?;
        Self::compare_marks(job, known)?;

        self.fence = job.fence;
        if let Some(known) = self.jobs.get_mut(&job.id) {
            known.attempts = (job.attempt, job.attempt);
            known.place = Place::Running { fence: job.fence, lease: span.after(self.lease) };
        }
        Ok(())
    }

    fn compare_marks(job: &Started, Known { marks, error, .. }: &Known) -> Checked {
        let found = (&job.last_error, job.was_postponed);
        expect("(last_error, was_postponed)", found, (error, marks.was_postponed))?;
        let found = (job.is_cancelled, job.is_displaced, job.is_woken);
        let expected = (marks.is_compensating, marks.is_displaced, marks.is_woken);
        expect("(is_cancelled, is_displaced, is_woken)", found, expected)?;
        expect("the history", &job.history, &marks.history)
    }

    /// Whether an eligible job of the same priority certainly has to be taken before `job`.
    fn precedes(&self, eligible: &Known, job: &Known, span: Span) -> bool {
        if eligible.job.priority != job.job.priority {
            return false;
        }
        if eligible.job.group != job.job.group {
            return count_in_group(self.possibly_running(span.start), eligible)
                < count_in_group(self.certainly_running(span.end), job);
        }
        matches!(
            (eligible.place, job.place),
            (Place::Waiting { turn: Some(earlier) }, Place::Waiting { turn: Some(turn) }) if earlier < turn
        )
    }

    /// Whether a job heads its per-key queue, and no pause applies to it.
    fn is_unblocked(&self, Known { job, .. }: &Known) -> bool {
        let line = job.key.as_ref().and_then(|key| self.keys.get(key));
        line.is_none_or(|line| line.front() == Some(&job.id))
            && !self.is_paused
            && job.group.as_ref().is_none_or(|group| !self.paused_groups.contains(group))
    }

    fn may_be_taken(&self, job: &Known, now: Instant) -> bool {
        self.is_unblocked(job) && !job.is_cancelling && self.may_be_waiting(job, now)
    }

    pub(super) fn may_be_waiting(&self, job: &Known, now: Instant) -> bool {
        match job.place {
            Place::Waiting { .. } | Place::MaybeRunning { .. } => true,
            Place::Delayed(due) => self.wall_clock != WallClock::Steady || now >= due.possible,
            Place::Running { lease, .. } => now >= lease.possible,
            Place::Dead | Place::Succeeded | Place::Cancelled => false,
        }
    }

    fn is_certainly_waiting(&self, job: &Known, now: Instant) -> bool {
        match (job.place, self.wall_clock) {
            (Place::Waiting { .. }, _) | (Place::Delayed(_), WallClock::PastAllDelays) => true,
            (Place::Delayed(due), WallClock::Steady) => now >= due.certain,
            (Place::Running { lease, .. }, _) => now >= lease.certain,
            (Place::MaybeRunning { is_delayed: true, .. }, WallClock::Jumped) => false,
            (Place::MaybeRunning { certain, .. }, _) => now >= certain,
            _ => false,
        }
    }

    /// The jobs that were certainly ready during a call, and had a slot.
    fn certainly_eligible(&self, span: Span) -> impl Iterator<Item = &Known> {
        let is_below = |running: u64, cap: Option<u64>| cap.is_none_or(|cap| running < cap);
        let running = move || self.possibly_running(span.start);
        let has_slot = is_below(running().count() as u64, self.limits.max_running);
        self.jobs.values().filter(move |job| {
            has_slot
                && self.is_certainly_waiting(job, span.start)
                && self.is_unblocked(job)
                && is_below(count_in_group(running(), job), self.limits.max_running_per_group)
        })
    }

    pub(super) fn certainly_running(&self, now: Instant) -> impl Iterator<Item = &Known> {
        let is_running =
            move |place| matches!(place, Place::Running { lease, .. } if now < lease.possible);
        self.jobs.values().filter(move |job| is_running(job.place))
    }

    fn possibly_running(&self, now: Instant) -> impl Iterator<Item = &Known> {
        self.jobs.values().filter(move |job| match job.place {
            Place::Running { lease, .. } => now < lease.certain,
            Place::MaybeRunning { certain, .. } => now < certain,
            _ => false,
        })
    }

    pub(super) fn check_caps(&self, now: Instant) -> Checked {
        let running = || self.certainly_running(now);
        let in_group = running().map(|job| count_in_group(running(), job)).max().unwrap_or(0);
        for (what, running, cap) in [
            ("the queue", running().count() as u64, self.limits.max_running),
            ("a group", in_group, self.limits.max_running_per_group),
        ] {
            let is_kept = cap.is_none_or(|cap| running <= cap);
            check(is_kept, || {
                format!("{what} has {running} running jobs, expected at most {cap:?}")
            })?;
        }
        Ok(())
    }
}

/// Counts the jobs that are in the same group as `member`.
fn count_in_group<'a>(jobs: impl Iterator<Item = &'a Known>, member: &Known) -> u64 {
    jobs.filter(|other| other.job.group == member.job.group).count() as u64
}
