//! Random calls, whose results are compared with the model. This file has pushes, takes and
//! renewals, and `control` has the commands, replacements and lookups.

mod control;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use mtaio_runtime::{DynRuntime, Instant, Runtime, RuntimeExt};

use super::Suite;
use super::clock::ShiftedClock;
use super::model::{Checked, Model, Span, WallClock, expect};
use crate::store::{
    End, Ended, Hold, JobStore, NewJob, Priority, QueueInfo, Start, Started, StoreError,
    StoreFuture, Update,
};

/// How many calls a failure message lists.
const MAX_LOGGED: usize = 60;

pub(super) async fn check<S: JobStore>(
    suite: &Suite,
    store: Arc<dyn JobStore>,
    mut open: impl AsyncFnMut() -> S,
) {
    let mut test = Test::new(suite, store);
    for _ in 0..suite.steps {
        if let Some(crash) = test.step().await {
            test.store = Arc::new(open().await);
            test.recover(crash).await;
        }
    }
    test.drain().await;
}

/// One random test.
struct Test {
    rt: DynRuntime,
    clock: ShiftedClock,
    info: QueueInfo,
    store: Arc<dyn JobStore>,
    model: Model,
    delay: Duration,
    pushed: u64,
    /// The last attempt that has reported a failure, and so has lost its job.
    failed: Option<Start>,
    /// The calls so far, for the failure message.
    log: Vec<String>,
}

/// When the store is to crash. An interrupted call was dropped, and may or may not have taken effect.
enum Crash {
    BetweenCalls,
    DuringPush { job: NewJob, start: Instant },
    DuringTake { ended: Vec<Ended>, limit: usize, start: Instant },
}

impl Test {
    fn new(suite: &Suite, store: Arc<dyn JobStore>) -> Self {
        let (rt, clock) = (suite.rt.clone(), ShiftedClock::new(&suite.rt));
        let mut info = suite.queue("random", DynRuntime::new(&clock));
        info.lease = suite.lease;
        let limits = &mut info.group_limits;
        limits.max_running = (rt.entropy() % 3 == 0).then_some(3);
        limits.max_running_per_group = Some(rt.entropy() % 3).filter(|cap| *cap > 0);
        let model = Model::new(suite.lease, *limits);
        let log = Vec::new();
        Self { rt, clock, info, store, model, delay: suite.delay, pushed: 0, failed: None, log }
    }

    /// A random number below `end`.
    fn below(&self, end: u64) -> u64 {
        self.rt.entropy() % end
    }

    fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// The span of a call that was made at `start` and has just returned.
    fn since(&self, start: Instant) -> Span {
        Span { start, end: self.rt.now() }
    }

    /// The settings of a caller whose limits must not apply, because it only reads or sends commands.
    fn operator(&self) -> QueueInfo {
        let mut info = self.info.clone();
        (info.max_remembered, info.max_result_bytes) = (0, 0);
        info
    }

    async fn step(&mut self) -> Option<Crash> {
        if self.below(5) < 2 {
            return self.control_step().await;
        }
        match self.below(16) {
            0..=4 => return self.push().await,
            5..=10 => return self.take().await,
            11 => self.renew().await,
            12 => self.retry_or_remove().await,
            13 => {
                let time = if self.one_in(2) { self.delay } else { self.info.lease };
                self.note(format!("{time:?} pass"));
                self.rt.sleep(time + time / 4).await;
            }
            14 => {
                let jump = self.clock.jump(self.rt.entropy());
                self.model.wall_clock = WallClock::Jumped;
                self.note(format!("the wall clock is off by {jump} s"));
            }
            _ => self.compare_counts().await,
        }
        None
    }

    /// Awaits a call, or sometimes drops it halfway so that the store can crash.
    async fn or_crash<T>(&self, call: StoreFuture<'_, T>) -> Option<T> {
        // A crash may end the pinned attempt, and the order of that and the call would be unknown.
        if !self.one_in(8) || self.model.pinned().is_some() {
            return Some(self.done(call.await));
        }
        match select(call, self.rt.sleep(Duration::from_micros(self.below(3) * 500))).await {
            Either::Left((result, _)) => Some(self.done(result)),
            Either::Right(_) => None,
        }
    }

    /// Continues after a crash. An interrupted call is sent again, which is safe whether or not it took effect.
    async fn recover(&mut self, crash: Crash) {
        self.model.crashed(self.rt.now());
        match crash {
            Crash::BetweenCalls => {
                self.note("the store crashes");
                self.settle_pinned().await;
            }
            Crash::DuringPush { job, start } => {
                self.note("the store crashes during this call");
                let pushed = self.done(self.store.push(&self.info, job.clone()).await);
                let is_new = pushed.is_new || !self.model.jobs.contains_key(&job.id);
                let checked = self.model.pushed(job, is_new, self.since(start));
                self.check(checked);
            }
            Crash::DuringTake { ended, limit, start } => {
                self.note("the store crashes during this call");
                let taken = self.done(self.store.take(&self.info, ended.clone(), 0).await);
                self.model.all_ended(&ended, self.since(start));
                self.took(&taken.jobs, 0, &self.info.clone(), start);
                if limit > 0 {
                    self.model.may_have_taken(self.since(start));
                }
            }
        }
    }

    fn new_job(&mut self, id: u64) -> NewJob {
        self.pushed += 1;
        let mut job = NewJob::new(id.to_string(), format!("payload {}", self.pushed));
        if self.one_in(4) {
            job.delay = self.delay;
        } else if self.one_in(2) {
            job.key = Some(format!("key {}", self.below(3)));
        }
        if self.one_in(4) {
            job.attributes = format!("attributes {}", self.pushed).into();
        }
        let group = self.some_group();
        job.group = (!self.one_in(3)).then_some(group);
        job.priority = match self.below(6) {
            0 => Priority::High,
            1 => Priority::Low,
            _ => Priority::Normal,
        };
        job
    }

    fn some_group(&self) -> String {
        format!("group {}", self.below(2))
    }

    async fn push(&mut self) -> Option<Crash> {
        // Reuse some ids to test deduplication.
        let id = if self.one_in(5) { self.below(self.pushed + 1) } else { self.pushed };
        let job = self.new_job(id);
        self.note(format!("push {}", describe_push(&job)));
        let start = self.rt.now();
        let Some(pushed) = self.or_crash(self.store.push(&self.info, job.clone())).await else {
            return Some(Crash::DuringPush { job, start });
        };
        let checked = self.model.pushed(job, pushed.is_new, self.since(start));
        self.check(checked);
        None
    }

    /// Random outcomes for some of the known attempts.
    fn outcomes(&self) -> Vec<Ended> {
        let outcome = |start: Start| {
            let text = format!("of attempt {}", start.fence);
            let end = match self.below(13) {
                0..=2 => End::Finished,
                3 => End::failed(text, self.delay),
                4 => End::given_up(text),
                5 => End::GivenBack,
                8 => End::succeeded(text),
                9 if self.one_in(2) => End::snoozed(self.delay),
                9 => End::postponed(text, self.delay),
                10 => End::sleeping(self.delay),
                _ => return None,
            };
            let has_history = self.one_in(2);
            let history = if has_history { start.fence.to_string().into() } else { Vec::new() };
            Some(Ended { start, end: end.with_history(history) })
        };
        let late = self.failed.clone().filter(|_| self.one_in(4));
        self.model.starts().into_iter().chain(late).filter_map(outcome).collect()
    }

    async fn take(&mut self) -> Option<Crash> {
        let (ended, limit, worker) = (self.outcomes(), self.below(4) as usize, self.worker());
        self.note(format!("take {limit} with quotas {:?} after {ended:?}", worker.overdue_quotas));
        let start = self.rt.now();
        let Some(taken) = self.or_crash(self.store.take(&worker, ended.clone(), limit)).await
        else {
            return Some(Crash::DuringTake { ended, limit, start });
        };
        self.reported(&ended, taken.overruled, start);
        self.took(&taken.jobs, limit, &worker, start);
        None
    }

    /// The settings for a take. Sometimes all priorities are overdue, and only quotas hold them back.
    fn worker(&self) -> QueueInfo {
        let mut info = self.info.clone();
        if self.one_in(3) {
            info.group_limits.max_priority_wait = Duration::ZERO;
            info.set_overdue_quota(Priority::Normal, self.below(2));
            info.set_overdue_quota(Priority::Low, self.below(2));
        }
        info
    }

    fn reported(&mut self, ended: &[Ended], mut overruled: Vec<(u64, Hold)>, start: Instant) {
        let mut expected = self.model.all_ended(ended, self.since(start));
        overruled.sort_by_key(|(fence, _)| *fence);
        expected.sort_by_key(|(fence, _)| *fence);
        self.check(expect("the overruled outcomes", overruled, expected));
        if let Some(failed) = ended.iter().find(|ended| matches!(ended.end, End::Failed { .. })) {
            self.failed = Some(failed.start.clone());
        }
    }

    fn took(&mut self, jobs: &[Started], limit: usize, caller: &QueueInfo, start: Instant) {
        self.note(format!("  -> {:?}", jobs.iter().map(describe_attempt).collect::<Vec<_>>()));
        let checked = self.model.took(jobs, limit, caller, self.since(start));
        self.check(checked);
    }

    /// Some of the known attempts. The pinned one is left out, so that it keeps its long lease.
    fn some_starts(&self) -> Vec<Start> {
        let (mut starts, pinned) = (self.model.starts(), self.model.pinned());
        starts.retain(|start| Some(start) != pinned.as_ref() && self.one_in(2));
        starts
    }

    async fn renew(&mut self) {
        let starts = self.some_starts();
        self.note(format!("renew {starts:?}"));
        let updates: Vec<_> = starts.into_iter().map(Update::new).collect();

        let start = self.rt.now();
        let replies = self.done(self.store.update(&self.info, updates.clone()).await);
        self.updated(&updates, replies, &self.info.clone(), start);
    }

    fn updated(
        &mut self,
        updates: &[Update],
        replies: Vec<Hold>,
        caller: &QueueInfo,
        start: Instant,
    ) {
        self.note(format!("  -> {replies:?}"));
        self.check(expect("the number of replies", replies.len(), updates.len()));
        for (update, reply) in updates.iter().zip(replies) {
            let checked = self.model.updated(update, reply, caller, self.since(start));
            self.check(checked);
        }
    }

    async fn retry_or_remove(&mut self) {
        let dead = self.done(self.store.dead(&self.operator(), 0, 1_000).await);
        self.check(self.model.compare_dead(&dead));
        let ids: Vec<String> =
            dead.into_iter().map(|job| job.id).filter(|_| self.one_in(2)).collect();
        if self.one_in(2) {
            return self.remove(ids).await;
        }
        self.note(format!("retry {ids:?}"));
        let requeued = self.done(self.store.retry(&self.operator(), ids.clone()).await);
        self.check(expect("the requeued jobs", requeued, ids.len()));
        ids.iter().for_each(|id| self.model.requeued(id));
    }

    /// Removes jobs that are not running.
    async fn remove(&mut self, ids: Vec<String>) {
        self.note(format!("remove {ids:?}"));
        let start = self.rt.now();
        let removed = self.done(self.store.remove(&self.operator(), ids.clone()).await);
        let span = self.since(start);
        let expected = ids.iter().filter(|id| self.model.removed(id, span)).count();
        self.check(expect("the removed jobs", removed, expected));
    }

    async fn compare_counts(&mut self) {
        let counts = self.done(self.store.counts(&self.operator()).await);
        self.note(format!("{counts:?}"));
        self.check(self.model.compare_counts(&counts, self.rt.now()));
    }

    /// Finishes all remaining jobs, and checks that none was lost or duplicated, and that no slot has leaked.
    async fn drain(&mut self) {
        self.resume_all().await;
        self.clock.pass_all();
        self.model.wall_clock = WallClock::PastAllDelays;
        self.note("all delays are over, and all jobs are finished");
        self.rt.sleep(self.info.lease + self.delay * 2).await;
        let finished = |start| Ended { start, end: End::Finished };
        let mut ended: Vec<_> = self.model.pinned().into_iter().map(finished).collect();
        loop {
            let start = self.rt.now();
            let jobs = self.done(self.store.take(&self.info, ended.clone(), 10).await).jobs;
            self.model.all_ended(&ended, self.since(start));
            self.took(&jobs, 10, &self.info.clone(), start);
            if jobs.is_empty() && ended.is_empty() {
                break;
            }
            ended = jobs
                .into_iter()
                .map(|job| finished(Start { id: job.id, fence: job.fence }))
                .collect();
        }
        let left = self.model.jobs.iter().filter(|(_, job)| job.is_pending()).map(|(id, _)| id);
        self.check(expect("the jobs that were lost", left.collect(), Vec::new()));
        self.compare_counts().await;
    }

    fn note(&mut self, what: impl Into<String>) {
        self.log.push(what.into());
    }

    #[track_caller]
    fn done<T>(&self, result: Result<T, StoreError>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => self.fail(&format!("a call failed: {error:?}")),
        }
    }

    #[track_caller]
    fn check(&self, checked: Checked) {
        if let Err(message) = checked {
            self.fail(&message);
        }
    }

    #[track_caller]
    fn fail(&self, message: &str) -> ! {
        let first = self.log.len().saturating_sub(MAX_LOGGED);
        let (limits, calls) = (self.info.group_limits, self.log[first..].join("\n"));
        panic!("{message}\n\n{limits:?}\n\nThe last calls:\n{calls}")
    }
}

fn describe_push(job: &NewJob) -> String {
    let NewJob { id, key, group, priority, delay, .. } = job;
    format!("{id} (key {key:?}, group {group:?}, {priority:?}, delay {delay:?})")
}

fn describe_attempt(job: &Started) -> String {
    format!("{} (fence {}, attempt {})", job.id, job.fence, job.attempt)
}
