//! Random commands, replacements, updates and lookups.
//!
//! They avoid what the model could not follow: changing a job that a lost call may have taken, and leaving a lease to
//! expire at an unknown moment if that would cancel its job or let a successor take over. The rules cover the latter.

use std::time::Duration;

use mtaio_runtime::Runtime;

use super::{Crash, Test, describe_push};
use crate::conformance::HOUR;
use crate::conformance::model::{Known, Place, expect};
use crate::store::{
    Command, DelayReason, Detail, Filter, GroupQuery, JobState, QueueInfo, Replace, StoredStep,
    Update,
};

/// More pages than any list of this test has.
const MAX_PAGES: usize = 10_000;

impl Test {
    pub(super) async fn control_step(&mut self) -> Option<Crash> {
        match self.below(26) {
            0..=5 if self.model.is_paused => self.command(Command::Resume).await,
            0..=3 => self.replace().await,
            4..=7 => self.update().await,
            8..=10 => self.cancel_or_remove().await,
            11 => self.command(Command::Pause).await,
            12 | 13 => {
                let command =
                    if self.one_in(3) { Command::PauseGroup } else { Command::ResumeGroup };
                self.command(command(self.some_group())).await;
            }
            14 => {
                let id = self.some_id(|job| job.place == Place::Dead);
                self.command(Command::Restart(vec![id.to_string()])).await;
            }
            15 => return Some(Crash::BetweenCalls),
            16 => self.compare_group().await,
            17 => self.compare_state_list().await,
            20 | 21 => self.update().await,
            22 => {
                let id = self.some_id(|job| job.place == Place::Dead);
                self.command(Command::RemoveDead(vec![id.to_string()])).await;
            }
            23..=25 => self.end_delay().await,
            _ => self.compare_records().await,
        }
        None
    }

    /// Usually the id of a job that `is_wanted`, and otherwise any id.
    fn some_id(&self, is_wanted: fn(&Known) -> bool) -> u64 {
        let wanted = self.model.jobs.iter().filter(|(_, job)| is_wanted(job));
        let ids: Vec<u64> = wanted.filter_map(|(id, _)| id.parse().ok()).collect();
        if ids.is_empty() || self.one_in(4) {
            return self.below(self.pushed + 1);
        }
        ids[self.below(ids.len() as u64) as usize]
    }

    async fn command(&mut self, command: Command) {
        self.command_from(self.operator(), command).await;
    }

    async fn command_from(&mut self, caller: QueueInfo, command: Command) {
        self.note(format!("{command:?}{}", describe_caller(&caller)));
        let start = self.rt.now();
        let changed = self.done(self.store.control(&caller, command.clone()).await);
        let checked =
            self.model.commanded(&command, caller.compensates, changed, self.since(start));
        self.check(checked);
    }

    /// Displaces a job, or runs it now.
    async fn end_delay(&mut self) {
        use DelayReason::{AwaitingRetry, Scheduled, Sleeping, Snoozed};
        let id = self.some_id(|job| matches!(job.place, Place::Delayed(_))).to_string();
        let job = self.model.jobs.get(&id);
        if job.is_some_and(|job| matches!(job.place, Place::MaybeRunning { .. })) {
            return;
        }
        let awaits_retry = job.is_some_and(|job| job.delay_reason == AwaitingRetry);
        if self.one_in(if awaits_retry { 2 } else { 5 }) {
            return self.command(Command::Displace(vec![id])).await;
        }
        let reason = [Scheduled, AwaitingRetry, Snoozed, Sleeping].get(self.below(8) as usize);
        self.command(Command::RunNow(vec![id], reason.copied())).await;
    }

    /// Whether changing this job could pin a second attempt.
    fn is_another_pinned(&self, id: &str) -> bool {
        self.model.pinned().is_some_and(|start| start.id != id)
    }

    pub(super) async fn resume_all(&mut self) {
        if self.model.is_paused {
            self.command(Command::Resume).await;
        }
        for group in self.model.paused_groups.clone() {
            self.command(Command::ResumeGroup(group)).await;
        }
    }

    async fn replace(&mut self) {
        let id =
            self.some_id(if self.one_in(3) { Known::has_started } else { |job| !job.has_ended() });
        let mut job = self.new_job(id);
        job.replace = Some(Replace::default());
        match self.model.jobs.get(&job.id) {
            Some(Known { place: Place::MaybeRunning { .. }, .. }) => return,
            Some(old) if old.is_running() && self.is_another_pinned(&job.id) => return,
            Some(old) if old.has_started() => {
                job.delay = Duration::ZERO;
                if self.one_in(2) {
                    (job.key, job.group) = (old.job.key.clone(), old.job.group.clone());
                    job.priority = old.job.priority;
                }
            }
            // The old job may be due, so a new job that is due might keep its position.
            Some(Known { place: Place::Delayed(_), .. }) => {
                (job.delay, job.key) = (self.delay, None);
            }
            Some(Known { job: old, .. }) if self.one_in(2) => {
                (job.key, job.group) = (old.key.clone(), old.group.clone());
                (job.priority, job.delay) = (old.priority, Duration::ZERO);
            }
            _ => {}
        }
        self.note(format!("replace {}", describe_push(&job)));
        let start = self.rt.now();
        let pushed = self.done(self.store.push(&self.info, job.clone()).await);
        let checked = self.model.pushed(job, pushed.is_new, self.since(start));
        self.check(checked);
        self.settle_pinned().await;
    }

    async fn update(&mut self) {
        let mut updates: Vec<Update> = self.some_starts().into_iter().map(Update::new).collect();
        for update in &mut updates {
            update.renews = !self.one_in(4);
            if update.renews && self.one_in(2) {
                update.progress = Some(self.below(1_000_001) as u32);
            }
            if update.renews && self.one_in(2) {
                let name = "s".repeat(self.below(3) as usize);
                update.steps.push(StoredStep::new(name, self.log.len().to_string()));
            }
        }
        let caller = QueueInfo { compensates: self.one_in(2), ..self.info.clone() };
        self.note(format!("{updates:?}{}", describe_caller(&caller)));
        let start = self.rt.now();
        let replies = self.done(self.store.update(&caller, updates.clone()).await);
        self.updated(&updates, replies, &caller, start);
    }

    async fn cancel_or_remove(&mut self) {
        let is_wanted: fn(&Known) -> bool = match self.below(3) {
            0 => Known::is_running,
            1 => Known::is_pending,
            _ => |job| !job.has_ended() && !job.steps.is_empty(),
        };
        let id = self.some_id(is_wanted).to_string();
        let job = self.model.jobs.get(&id);
        // Whether a repeated cancellation flags a running job is left open.
        let compensates = self.one_in(2) && job.is_none_or(|job| !job.is_cancelling);
        let caller = QueueInfo { compensates, ..self.operator() };
        match job {
            Some(Known { place: Place::MaybeRunning { .. }, .. }) => {}
            Some(job) if job.is_running() => {
                // A job that compensates would no longer be pinned, but keep its long lease.
                let may_unpin = job.marks.is_compensating && self.model.pinned().is_some();
                if !may_unpin && !self.is_another_pinned(&id) {
                    self.command_from(caller, Command::Cancel(vec![id])).await;
                    self.settle_pinned().await;
                }
            }
            _ if self.one_in(3) => self.remove(vec![id]).await,
            _ => self.command_from(caller, Command::Cancel(vec![id])).await,
        }
    }

    /// Finds out whether the lease of the pinned attempt has expired. If it hasn't, it is made to last.
    pub(super) async fn settle_pinned(&mut self) {
        let Some(attempt) = self.model.pinned() else { return };
        self.note(format!("renew {attempt:?} for an hour"));
        let info = QueueInfo { lease: HOUR, ..self.info.clone() };
        let (updates, start) = (vec![Update::new(attempt)], self.rt.now());
        let replies = self.done(self.store.update(&info, updates.clone()).await);
        self.updated(&updates, replies, &info, start);
    }

    async fn compare_records(&mut self) {
        let ids: Vec<String> =
            (0..8).map(|_| self.some_id(|job| !job.has_ended()).to_string()).collect();
        self.note(format!("find {ids:?}"));
        let records = self.done(self.store.find(&self.operator(), ids.clone(), Detail::Full).await);
        self.check(expect("the number of records", records.len(), ids.len()));
        for (id, record) in ids.iter().zip(records) {
            let checked = self.model.compare_record(id, record.as_ref(), self.rt.now());
            self.check(checked.map_err(|message| format!("job {id}: {message}\n{record:?}")));
        }
    }

    async fn compare_group(&mut self) {
        let name = self.some_group();
        let groups =
            self.done(self.store.groups(&self.operator(), GroupQuery::Named(name.clone())).await);
        self.note(format!("{groups:?}"));
        self.check(expect(
            "the groups",
            groups.iter().map(|group| &group.name).collect(),
            vec![&name],
        ));
        self.check(self.model.compare_group(&groups[0], self.rt.now()));
        self.compare_list(Filter::Group { name, state: None }).await;
    }

    async fn compare_state_list(&mut self) {
        use JobState::{Cancelled, Dead, Delayed, Running, Succeeded, Waiting};
        let states = [Waiting, Delayed, Running, Dead, Succeeded, Cancelled];
        self.compare_list(Filter::State(states[self.below(states.len() as u64) as usize])).await;
    }

    async fn compare_list(&mut self, filter: Filter) {
        let (mut ids, mut after) = (Vec::new(), None);
        let limit = 2 + self.below(8) as usize;
        for _ in 0..MAX_PAGES {
            let page =
                self.done(self.store.list(&self.operator(), filter.clone(), after, limit).await);
            ids.extend(page.jobs.into_iter().map(|job| job.id));
            after = page.next;
            if after.is_none() {
                self.note(format!("list {filter:?} -> {ids:?}"));
                return self.check(self.model.compare_list(&filter, &ids, self.rt.now()));
            }
        }
        self.fail(&format!("the list {filter:?} doesn't end"));
    }
}

const fn describe_caller(caller: &QueueInfo) -> &'static str {
    if caller.compensates { " from a caller that compensates" } else { "" }
}
