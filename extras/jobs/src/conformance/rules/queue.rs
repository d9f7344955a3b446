//! The calls that scenarios make, with the assertions that they share. A failure names the queue, and so the scenario.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, join, select};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};

use crate::conformance::{HOUR, ROUNDING};
use crate::store::{
    Command, Counts, Detail, End, Ended, Filter, GroupLimits, GroupQuery, GroupStatus, Hold,
    JobRecord, JobState, JobStore, NewJob, Pushed, QueueInfo, Replace, Start, Started, StoreError,
    StoredStep, Taken, Update,
};

/// How long a `wait` may take after something has happened.
const MAX_WAKEUP: Duration = Duration::from_secs(30);

/// A queue, with the settings that its calls pass.
#[derive(Clone)]
pub(super) struct Queue {
    pub(super) store: Arc<dyn JobStore>,
    pub(super) info: QueueInfo,
    /// A lease that a scenario can wait for.
    pub(super) lease: Duration,
    /// A delay that a scenario can wait for.
    pub(super) delay: Duration,
}

/// A job whose payload is its id.
pub(super) fn job(id: &str) -> NewJob {
    NewJob::new(id, id)
}

pub(super) fn keyed(id: &str) -> NewJob {
    NewJob { key: Some("key".to_owned()), ..job(id) }
}

pub(super) fn delayed(job: NewJob, delay: Duration) -> NewJob {
    NewJob { delay, ..job }
}

/// Every outcome but a success, each with a name.
pub(super) fn unsuccessful_ends() -> [(&'static str, End); 6] {
    [
        ("failed", End::failed("no", HOUR)),
        ("given up", End::given_up("no")),
        ("released", End::GivenBack),
        ("postponed", End::postponed("no", HOUR)),
        ("snoozed", End::snoozed(HOUR)),
        ("sleeping", End::sleeping(HOUR)),
    ]
}

/// Makes a job replace the one with its id, with another payload.
pub(super) fn replacing(job: NewJob, payload: &str) -> NewJob {
    NewJob { payload: payload.into(), replace: Some(Replace::default()), ..job }
}

pub(super) fn start(job: &Started) -> Start {
    Start { id: job.id.clone(), fence: job.fence }
}

pub(super) fn ended(job: &Started, end: End) -> Ended {
    Ended { start: start(job), end }
}

pub(super) fn strings(ids: &[&str]) -> Vec<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

impl Queue {
    pub(super) const fn new(
        store: Arc<dyn JobStore>,
        info: QueueInfo,
        lease: Duration,
        delay: Duration,
    ) -> Self {
        Self { store, info, lease, delay }
    }

    /// The same queue with other settings.
    pub(super) fn with(&self, change: impl FnOnce(&mut QueueInfo)) -> Self {
        let mut queue = self.clone();
        change(&mut queue.info);
        queue
    }

    pub(super) fn with_limits(&self, change: impl FnOnce(&mut GroupLimits)) -> Self {
        self.with(|info| change(&mut info.group_limits))
    }

    pub(super) fn with_short_lease(&self) -> Self {
        self.with(|info| info.lease = self.lease)
    }

    /// Another queue, whose name starts with this one's.
    pub(super) fn sibling(&self, suffix: &str) -> Self {
        self.with(|info| info.name = format!("{}{suffix}", info.name).into())
    }

    pub(super) fn now(&self) -> Instant {
        self.info.rt.now()
    }

    /// Whether a period that began after `start` has certainly not ended yet.
    pub(super) fn is_within(&self, start: Instant, period: Duration) -> bool {
        self.now() + ROUNDING < start + period
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.info.rt.sleep(time).await;
    }

    /// Waits until a period that has already begun has certainly ended.
    pub(super) async fn outlast(&self, period: Duration) {
        self.sleep(period + period / 4 + ROUNDING).await;
    }

    #[track_caller]
    pub(super) fn expect<T: PartialEq + Debug>(&self, what: &str, found: T, expected: T) {
        assert!(found == expected, "{}: {what}: {found:?}, expected {expected:?}", self.info.name);
    }

    /// Asserts that a remaining time belongs to a `period` that began after `start`.
    #[track_caller]
    pub(super) fn expect_rest(
        &self,
        what: &str,
        found: Option<Duration>,
        start: Instant,
        period: Duration,
    ) {
        // The extra second allows for a server whose clock is being adjusted.
        let elapsed = self.now() - start + Duration::from_secs(1);
        let range = period.saturating_sub(elapsed)..=period + Duration::from_secs(1);
        let is_right = found.is_some_and(|found| range.contains(&found));
        assert!(is_right, "{}: {what}: {found:?}, expected {range:?}", self.info.name);
    }

    #[track_caller]
    pub(super) fn ok<T>(&self, result: Result<T, StoreError>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => panic!("{}: a call failed: {error:?}", self.info.name),
        }
    }

    pub(super) async fn try_push(&self, job: NewJob) -> Pushed {
        self.ok(self.store.push(&self.info, job).await)
    }

    /// Pushes a job that must be stored.
    pub(super) async fn push(&self, job: NewJob) -> Pushed {
        let what = format!("`is_new` for {:?}", job.id);
        let pushed = self.try_push(job).await;
        self.expect(&what, pushed.is_new, true);
        pushed
    }

    pub(super) async fn push_all(&self, jobs: Vec<NewJob>) {
        let count = jobs.len();
        let results = self.ok(self.store.push_all(&self.info, jobs).await);
        let new = results.into_iter().map(|result| self.ok(result)).filter(|pushed| pushed.is_new);
        self.expect("new jobs of `push_all`", new.count(), count);
    }

    /// Pushes a job that must be rejected because of a limit, given as its name, the count and the limit.
    pub(super) async fn expect_full(&self, job: NewJob, expected: (&'static str, u64, u64)) {
        let found = match self.store.push(&self.info, job).await {
            Err(StoreError::Full { what, found, limit }) => Ok((what, found, limit)),
            other => Err(format!("{other:?}")),
        };
        self.expect("the limit that rejects a push", found, Ok(expected));
    }

    pub(super) async fn try_take(&self, ended: Vec<Ended>, limit: usize) -> Taken {
        self.ok(self.store.take(&self.info, ended, limit).await)
    }

    /// Reports outcomes, asks for `limit` jobs, and asserts that exactly these are taken.
    pub(super) async fn expect_take(
        &self,
        ended: Vec<Ended>,
        limit: usize,
        ids: &[&str],
    ) -> Vec<Started> {
        let jobs = self.try_take(ended, limit).await.jobs;
        let found: Vec<&str> = jobs.iter().map(|job| job.id.as_str()).collect();
        self.expect("the jobs that were taken", &found[..], ids);
        jobs
    }

    /// Takes the next jobs, which must be these.
    pub(super) async fn take<const N: usize>(&self, ids: [&str; N]) -> [Started; N] {
        let jobs = self.expect_take(Vec::new(), N, &ids).await;
        std::array::from_fn(|index| jobs[index].clone())
    }

    /// Takes all jobs that can be taken, which must be these.
    pub(super) async fn take_all<const N: usize>(&self, ids: [&str; N]) -> [Started; N] {
        let jobs = self.expect_take(Vec::new(), N + 1, &ids).await;
        std::array::from_fn(|index| jobs[index].clone())
    }

    /// Pushes a job and takes it.
    pub(super) async fn begin(&self, job: NewJob) -> Started {
        let id = job.id.clone();
        self.push(job).await;
        let [started] = self.take([&id]).await;
        started
    }

    /// Pushes a job, takes it and stores a step.
    pub(super) async fn begin_with_step(&self, job: NewJob) -> Started {
        let started = self.begin(job).await;
        self.store_step(&started, Hold::Held).await;
        started
    }

    pub(super) async fn store_step(&self, job: &Started, expected: Hold) {
        let steps = vec![StoredStep::new("charge", "7")];
        self.update(Update { steps, ..Update::new(start(job)) }, expected).await;
    }

    /// Pushes a job, takes it and reports an outcome.
    pub(super) async fn run(&self, job: NewJob, end: End) {
        let started = self.begin(job).await;
        self.end(&started, end).await;
    }

    pub(super) async fn end(&self, job: &Started, end: End) {
        self.expect_take(vec![ended(job, end)], 0, &[]).await;
    }

    /// Reports an outcome, and asserts whether and why it is overruled.
    pub(super) async fn expect_overruled(&self, job: &Started, end: End, expected: Option<Hold>) {
        let what = format!("the overruled outcomes after {end:?}");
        let found = self.try_take(vec![ended(job, end)], 0).await.overruled;
        self.expect(&what, found, expected.map(|reason| (job.fence, reason)).into_iter().collect());
    }

    /// Acts as a single worker, which must get these jobs and no others.
    pub(super) async fn finish_in_order(&self, ids: &[&str]) {
        let mut finished = Vec::new();
        for id in ids {
            let jobs = self.expect_take(finished, 1, &[id]).await;
            finished = vec![ended(&jobs[0], End::Finished)];
        }
        self.expect_take(finished, 1, &[]).await;
    }

    /// Asserts that no job can be taken, and that a worker is not told to ask again immediately.
    pub(super) async fn expect_idle(&self) -> Taken {
        let taken = self.try_take(Vec::new(), 1).await;
        self.expect("the job that was taken", taken.jobs.first().map(|job| &job.id), None);
        self.expect("whether `next_due` is zero", taken.next_due == Some(Duration::ZERO), false);
        taken
    }

    /// Asserts that `action` ends the wait of a worker that has found no job.
    pub(super) async fn expect_wakeup(&self, what: &str, action: BoxFuture<'_, ()>) {
        let since = self.try_take(Vec::new(), 1).await.version;
        let acting = async {
            self.sleep(Duration::from_millis(20)).await;
            action.await;
        };
        let (is_woken, ()) = join(self.is_woken(since), acting).await;
        self.expect(&format!("whether `wait` returns after {what}"), is_woken, true);
    }

    pub(super) async fn is_woken(&self, since: u64) -> bool {
        let waiting = select(self.store.wait(&self.info, since), self.info.rt.sleep(MAX_WAKEUP));
        matches!(waiting.await, Either::Left(_))
    }

    /// Renews a lease, and returns whether the attempt still holds its job.
    pub(super) async fn renew(&self, job: &Started) -> bool {
        let replies = self.ok(self.store.update(&self.info, vec![Update::new(start(job))]).await);
        self.expect("the number of replies", replies.len(), 1);
        replies[0] != Hold::Lost
    }

    /// Sends an update, which must get this reply.
    pub(super) async fn update(&self, update: Update, expected: Hold) {
        let replies = self.ok(self.store.update(&self.info, vec![update]).await);
        self.expect("the reply to an update", replies, vec![expected]);
    }

    pub(super) async fn retry(&self, ids: &[&str]) -> usize {
        self.ok(self.store.retry(&self.info, strings(ids)).await)
    }

    pub(super) async fn remove(&self, ids: &[&str]) -> usize {
        self.ok(self.store.remove(&self.info, strings(ids)).await)
    }

    /// Sends a command, which must change this many things.
    pub(super) async fn control(&self, command: Command, expected: usize) {
        let what = format!("the result of {command:?}");
        self.expect(&what, self.ok(self.store.control(&self.info, command).await), expected);
    }

    pub(super) async fn cancel(&self, ids: &[&str], expected: usize) {
        self.control(Command::Cancel(strings(ids)), expected).await;
    }

    pub(super) async fn counts(&self) -> Counts {
        self.ok(self.store.counts(&self.info).await)
    }

    /// Asserts the numbers of waiting, running, delayed and dead jobs.
    pub(super) async fn expect_counts(&self, expected: [u64; 4]) {
        let Counts { waiting, running, delayed, dead, .. } = self.counts().await;
        self.expect(
            "[waiting, running, delayed, dead]",
            [waiting, running, delayed, dead],
            expected,
        );
    }

    /// Looks up jobs. One that is not found has the state `Unknown`.
    pub(super) async fn find(&self, ids: &[&str], detail: Detail) -> Vec<JobRecord> {
        let records = self.ok(self.store.find(&self.info, strings(ids), detail).await);
        self.expect("the number of records", records.len(), ids.len());
        let check = |(record, id): (Option<JobRecord>, &&str)| {
            let Some(record) = record else { return JobRecord::new(*id, JobState::Unknown) };
            self.expect("the id of a record", record.id.as_str(), id);
            self.expect(
                "whether an unknown job has a record",
                record.state == JobState::Unknown,
                false,
            );
            record
        };
        records.into_iter().zip(ids).map(check).collect()
    }

    pub(super) async fn record(&self, id: &str) -> JobRecord {
        self.find(&[id], Detail::Full).await.remove(0)
    }

    pub(super) async fn expect_states(&self, expected: &[(&str, JobState)]) {
        let ids: Vec<&str> = expected.iter().map(|(id, _)| *id).collect();
        let records = self.find(&ids, Detail::Summary).await;
        let found: Vec<_> = records.iter().map(|job| (job.id.as_str(), job.state)).collect();
        self.expect("the states", &found[..], expected);
    }

    /// Reads one page into `ids`, and returns the cursor for the next one.
    pub(super) async fn page(
        &self,
        filter: &Filter,
        after: Option<String>,
        limit: usize,
        ids: &mut Vec<String>,
    ) -> Option<String> {
        let page = self.ok(self.store.list(&self.info, filter.clone(), after, limit).await);
        self.expect("whether a page keeps its limit", page.jobs.len() <= limit, true);
        if let Some(next) = &page.next {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
            let is_valid = next.len() <= 2_000 && next.bytes().all(is_allowed);
            self.expect(&format!("whether {next:?} is a valid cursor"), is_valid, true);
        }
        for job in page.jobs {
            if let Filter::State(state) | Filter::Group { state: Some(state), .. } = filter {
                self.expect("the state of a listed job", job.state, *state);
            }
            ids.push(job.id);
        }
        page.next
    }

    /// Reads a list to its end, from the start or from a cursor.
    pub(super) async fn list(
        &self,
        filter: &Filter,
        mut after: Option<String>,
        limit: usize,
    ) -> Vec<String> {
        const MAX_PAGES: usize = 1_000;
        let mut ids = Vec::new();
        for _ in 0..MAX_PAGES {
            after = self.page(filter, after, limit, &mut ids).await;
            if after.is_none() {
                return ids;
            }
        }
        panic!("{}: the list {filter:?} doesn't end", self.info.name)
    }

    /// Asserts the content and the order of a list, read in small pages.
    pub(super) async fn expect_list(&self, filter: Filter, expected: &[&str]) {
        let ids = self.list(&filter, None, 2).await;
        self.expect(&format!("the list {filter:?}"), ids, strings(expected));
    }

    pub(super) async fn groups(&self, query: GroupQuery) -> Vec<GroupStatus> {
        self.ok(self.store.groups(&self.info, query).await)
    }

    pub(super) async fn group(&self, name: &str) -> GroupStatus {
        let mut groups = self.groups(GroupQuery::Named(name.to_owned())).await;
        self.expect("the groups", groups.iter().map(|group| &*group.name).collect(), vec![name]);
        groups.remove(0)
    }
}
