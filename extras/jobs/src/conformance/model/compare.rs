//! Compares what a store reports with the model.

use std::collections::BTreeSet;

use mtaio_runtime::Instant;

use super::{Checked, Known, Model, Place, check, expect};
use crate::store::{Counts, DeadJob, Filter, GroupStatus, JobRecord, JobState};

impl Model {
    fn count(&self, is_counted: impl Fn(&Known) -> bool) -> u64 {
        self.jobs.values().filter(|job| is_counted(job)).count() as u64
    }

    pub(in crate::conformance) fn compare_dead(&self, dead: &[DeadJob]) -> Checked {
        expect("the dead jobs", &dead.iter().map(|job| job.id.clone()).collect(), &self.dead)
    }

    pub(in crate::conformance) fn compare_counts(&self, counts: &Counts, now: Instant) -> Checked {
        let found = (counts.jobs(), counts.dead, counts.remembered);
        let expected =
            (self.count(Known::is_pending), self.dead.len() as u64, self.count(Known::has_ended));
        expect("(jobs, dead, remembered)", found, expected)?;
        let running = self.certainly_running(now).count() as u64;
        check(counts.running >= running, || format!("at least {running} jobs are running"))?;
        let live = self.jobs.values().filter(|job| !job.has_ended());
        let groups: BTreeSet<_> = live.filter_map(|known| known.job.group.as_ref()).collect();
        let found = (counts.is_paused, counts.groups, counts.blocked_groups);
        let expected = (self.is_paused, groups.len() as u64, self.paused_groups.len() as u64);
        expect("(is_paused, groups, blocked_groups)", found, expected)
    }

    pub(in crate::conformance) fn compare_group(
        &self,
        group: &GroupStatus,
        now: Instant,
    ) -> Checked {
        let is_member = |known: &Known| known.job.group.as_ref() == Some(&group.name);
        let found = (group.waiting + group.running + group.delayed, group.dead, group.is_paused);
        let expected = (
            self.count(|job| is_member(job) && job.is_pending()),
            self.count(|job| is_member(job) && job.place == Place::Dead),
            self.paused_groups.contains(&group.name),
        );
        expect("(jobs, dead, is_paused)", found, expected)?;
        let running = self.certainly_running(now).filter(|job| is_member(job)).count() as u64;
        let taken =
            |job: &Known| matches!(job.place, Place::Running { .. } | Place::MaybeRunning { .. });
        let range = running..=self.count(|job| is_member(job) && taken(job));
        check(range.contains(&group.running), || format!("the running jobs are not in {range:?}"))
    }

    /// The states that a job may be in.
    fn states(&self, job: &Known, now: Instant) -> &'static [JobState] {
        use JobState::{Cancelled, Dead, Delayed, Running, Succeeded, Waiting};
        match (job.place, self.may_be_waiting(job, now)) {
            (Place::Waiting { .. }, _) => &[Waiting],
            (Place::Delayed(_), false) => &[Delayed],
            (Place::Delayed(_), true) => &[Delayed, Waiting],
            (Place::Running { .. }, false) => &[Running],
            (Place::Running { .. }, true) => &[Running, Waiting],
            (Place::MaybeRunning { .. }, _) => &[Running, Waiting, Delayed],
            (Place::Dead, _) => &[Dead],
            (Place::Succeeded, _) => &[Succeeded],
            (Place::Cancelled, _) => &[Cancelled],
        }
    }

    /// Compares a full record.
    pub(in crate::conformance) fn compare_record(
        &self,
        id: &str,
        record: Option<&JobRecord>,
        now: Instant,
    ) -> Checked {
        let (Some(known), Some(record)) = (self.jobs.get(id), record) else {
            return expect(
                "whether the job is known",
                record.is_some(),
                self.jobs.contains_key(id),
            );
        };
        let states = self.states(known, now);
        check(states.contains(&record.state), || format!("its state is not one of {states:?}"))?;
        expect("(id, result)", (&*record.id, &record.result), (id, &known.result))?;
        if known.has_ended() {
            return expect("(payload, steps)", (&record.payload, record.steps.len()), (&None, 0));
        }
        let Known { job, attempts, .. } = known;
        let attempts = attempts.0..=attempts.1;
        check(attempts.contains(&record.attempts), || {
            format!("its attempts are not in {attempts:?}")
        })?;
        check(known.has_steps(&record.steps), || format!("its steps are not {:?}", known.steps))?;
        expect("the payload", record.payload.as_ref(), Some(&job.payload))?;
        expect(
            "(key, attributes)",
            (&record.key, &record.attributes),
            (&job.key, &job.attributes),
        )?;
        expect("(group, priority)", (&record.group, record.priority), (&job.group, job.priority))?;
        let found = (&record.last_error, record.progress);
        expect("(last_error, progress)", found, (&known.error, known.progress))?;
        let found = (record.has_successor, record.is_cancelling);
        expect(
            "(has_successor, is_cancelling)",
            found,
            (known.successor.is_some(), known.is_cancelling || known.marks.is_compensating),
        )?;
        Self::compare_record_marks(known, record)
    }

    fn compare_record_marks(known: &Known, record: &JobRecord) -> Checked {
        let reason = (record.state == JobState::Delayed).then_some(known.delay_reason);
        let found = (record.delay_reason, record.is_displaced);
        expect("(delay_reason, is_displaced)", found, (reason, known.marks.is_displaced))?;

        let found = (&record.history, record.dead_for.is_some());
        let expected = (&known.marks.history, known.place == Place::Dead);
        expect("(history, whether it has a time of death)", found, expected)
    }

    /// Compares a whole list, whose last page was read by `now`.
    pub(in crate::conformance) fn compare_list(
        &self,
        filter: &Filter,
        listed: &[String],
        now: Instant,
    ) -> Checked {
        if let Some(id) = listed.iter().find(|id| !self.jobs.contains_key(*id)) {
            return Err(format!("job {id} was never pushed"));
        }
        for (id, known) in &self.jobs {
            let states = self.states(known, now);
            let (may_match, must_match) = match filter {
                Filter::State(state) => (states.contains(state), states == [*state]),
                Filter::Group { name, .. } => {
                    let is_member = known.job.group.as_ref() == Some(name) && !known.has_ended();
                    (is_member, is_member)
                }
            };
            let times = listed.iter().filter(|listed| *listed == id).count();
            if must_match || !may_match {
                expect(&format!("how often job {id} is listed"), times, must_match.into())?;
            }
        }
        Ok(())
    }
}
