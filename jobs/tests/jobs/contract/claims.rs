//! Stores whose `supports` returns `true` for everything, whether or not they implement it.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::{BoxFuture, join};
use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::admin::Admin;
use mtaio_jobs::conformance::Suite;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Feature, Filter, GroupQuery, GroupStatus, Hold,
    JobRecord, JobStore, NewJob, Pushed, QueueInfo, RecordPage, Start, StoreError, StoreFuture,
    Taken, Update,
};
use mtaio_jobs::{GiveUp, Job, JobQueue, JobQueueBuilder, JobState, MemoryStore, Overlap};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use serde_json::Value;
use tower_service::Service;

use crate::support::clock::{WallClock, day};

const MINUTE: Duration = Duration::from_secs(60);

type MakeError = fn() -> StoreError;

/// How a store may reply to a command that it doesn't know.
const UNKNOWN: [MakeError; 2] = [
    || StoreError::refused("unknown command"),
    || StoreError::Unsupported { feature: Feature::Control },
];

/// A store that claims everything. By default, it also delegates everything.
#[derive(Default)]
struct Claimant {
    store: MemoryStore,
    /// The reply to the commands of `Lifecycle` and `Repair`.
    unknown: Option<MakeError>,
    /// Whether records lack the fields of those features.
    has_old_records: bool,
    /// The replies to the next commands, whatever they are.
    failures: Mutex<Vec<MakeError>>,
    commands: AtomicUsize,
}

impl Claimant {
    /// A store that was written before `Lifecycle` and `Repair`.
    fn old() -> Self {
        Self { unknown: Some(UNKNOWN[0]), has_old_records: true, ..Self::default() }
    }

    fn every_old_kind() -> impl Iterator<Item = Self> {
        UNKNOWN.into_iter().flat_map(|error| {
            [true, false].map(|has_old_records| Self {
                unknown: Some(error),
                has_old_records,
                ..Self::default()
            })
        })
    }

    fn strip<'a>(&self, records: impl Iterator<Item = &'a mut JobRecord>) {
        for record in records.filter(|_| self.has_old_records) {
            record.delay_reason = None;
            record.dead_for = None;
        }
    }
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)+) => {$(
        fn $method<'a>(&'a self, queue: &'a QueueInfo, $($name: $type),*) -> StoreFuture<'a, $output> {
            self.store.$method(queue, $($name),*)
        }
    )+};
}

impl JobStore for Claimant {
    forward! {
        push(job: NewJob) -> Pushed;
        take(ended: Vec<Ended>, limit: usize) -> Taken;
        renew(starts: Vec<Start>) -> Vec<bool>;
        dead(after: u64, limit: usize) -> Vec<DeadJob>;
        repeat(ids: Vec<String>) -> usize;
        remove(ids: Vec<String>) -> usize;
        counts() -> Counts;
        update(updates: Vec<Update>) -> Vec<Hold>;
        groups(query: GroupQuery) -> Vec<GroupStatus>;
    }

    fn supports(&self, _: Feature) -> bool {
        true
    }

    fn wait<'a>(&'a self, queue: &'a QueueInfo, since: u64) -> BoxFuture<'a, ()> {
        self.store.wait(queue, since)
    }

    fn find<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ids: Vec<String>,
        detail: Detail,
    ) -> StoreFuture<'a, Vec<Option<JobRecord>>> {
        Box::pin(self.store.find(queue, ids, detail).map_ok(|mut records| {
            self.strip(records.iter_mut().flatten());
            records
        }))
    }

    fn list<'a>(
        &'a self,
        queue: &'a QueueInfo,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> StoreFuture<'a, RecordPage> {
        Box::pin(self.store.list(queue, filter, after, limit).map_ok(|mut page| {
            self.strip(page.jobs.iter_mut());
            page
        }))
    }

    fn control<'a>(&'a self, queue: &'a QueueInfo, command: Command) -> StoreFuture<'a, usize> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        let is_new =
            matches!(command, Command::Displace(_) | Command::RemoveDead(_) | Command::RunNow(..));
        let failure = self.failures.lock().unwrap().pop();
        match failure.or_else(|| self.unknown.filter(|_| is_new)) {
            Some(error) => Box::pin(ready(Err(error()))),
            None => self.store.control(queue, command),
        }
    }
}

fn builder() -> JobQueueBuilder<String> {
    JobQueue::builder("tests").backoff(Backoff::constant(60 * MINUTE))
}

async fn add_dead(queue: &JobQueue<String>, count: u32) {
    for _ in 0..count {
        queue.push(&String::new()).await.unwrap();
    }
    let give_up = async |_: Job<String>| Err::<(), _>(GiveUp::new("no such user"));
    queue.run(1, give_up).until_idle().await.into_result().unwrap();
}

/// Runs a worker that fails only the run that is scheduled for 00:05.
async fn work_for(rt: &Sim, queue: &JobQueue<String>, time: Duration) {
    let stop = CancellationToken::new();
    let handler =
        async |job: Job<String>| if job.id().contains("T00:05") { Err("down") } else { Ok(()) };
    let stopping = async {
        rt.sleep(time).await;
        stop.cancel();
    };
    join(queue.run(1, handler).until(&stop).into_future(), stopping).await.0.into_result().unwrap();
}

/// Returns how many of three scheduled runs have succeeded, and how many are dead.
async fn run_schedule(rt: &Sim, store: Claimant, overlap: Overlap) -> (u64, u64) {
    let queue = builder().build(&WallClock::wrap(rt, day(0, 60)), store).unwrap();
    let schedule = queue.schedule("*/5 * * * *", "s", |_| String::new());
    let _schedule = schedule.overlap(overlap).start().unwrap();
    work_for(rt, &queue, 16 * MINUTE).await;

    assert_eq!(queue.stats().schedule_errors, 0);
    (queue.stats().succeeded, queue.counts().await.unwrap().dead)
}

fn lacking<T>(result: Result<T, StoreError>) -> Option<Feature> {
    match result {
        Err(StoreError::Unsupported { feature }) => Some(feature),
        _ => None,
    }
}

#[test]
fn a_failing_run_is_removed_if_the_store_cannot_displace_it() {
    Sim::run(0, |rt| async move {
        for overlap in [Overlap::Skip, Overlap::Replace] {
            for store in Claimant::every_old_kind() {
                assert_eq!(run_schedule(&rt, store, overlap).await, (2, 0), "{overlap:?}");
            }
        }
    });
}

#[test]
fn dead_jobs_are_removed_without_the_command_for_it() {
    Sim::run(0, |rt| async move {
        for store in Claimant::every_old_kind().map(Arc::new) {
            let queue = builder().build(&rt, Arc::clone(&store)).unwrap();
            add_dead(&queue, 3).await;
            assert_eq!(queue.remove_all_dead().await.unwrap(), 3);

            add_dead(&queue, 2).await;
            assert_eq!(queue.select(JobState::Dead).remove().await.unwrap(), 2);

            let queue = builder().remove_dead_above(1).build(&rt, store).unwrap();
            add_dead(&queue, 3).await;
            work_for(&rt, &queue, MINUTE).await;
            assert_eq!(queue.counts().await.unwrap().dead, 1);
            assert_eq!(queue.stats().store_errors, 0);
        }
    });
}

#[test]
#[expect(deprecated, reason = "`compensate_on_cancel` has to keep working")]
fn a_call_without_a_fallback_names_the_missing_feature() {
    Sim::run(0, |rt| async move {
        let queue = builder().compensate_on_cancel().build(&rt, Claimant::old()).unwrap();
        queue.push(&String::new()).id("later").delay(MINUTE).await.unwrap();

        let retries = queue.select(JobState::Delayed).awaiting_retry();
        assert_eq!(lacking(queue.run_now("later").await), Some(Feature::Repair));
        assert_eq!(lacking(retries.count().await), Some(Feature::Lifecycle));
        assert_eq!(lacking(retries.run_now().await), Some(Feature::Lifecycle));
        assert_eq!(lacking(queue.cancel("later").await), Some(Feature::Lifecycle));
        assert_eq!(queue.status("later").await.unwrap().state, JobState::Delayed);
    });
}

#[test]
fn dead_jobs_that_cannot_expire_are_reported() {
    Sim::run(0, |rt| async move {
        let queue = builder().remove_dead_after(MINUTE).build(&rt, Claimant::old()).unwrap();
        add_dead(&queue, 1).await;
        work_for(&rt, &queue, 2 * MINUTE).await;
        assert_eq!(queue.counts().await.unwrap().dead, 1);
        assert!(queue.stats().store_errors > 0);
    });
}

#[test]
#[expect(deprecated, reason = "`compensate_on_cancel` has to keep working")]
fn a_store_that_implements_its_claims_keeps_every_feature() {
    Sim::run(0, |rt| async move {
        for overlap in [Overlap::Skip, Overlap::Replace] {
            assert_eq!(run_schedule(&rt, Claimant::default(), overlap).await, (2, 1));
        }

        let store = Arc::new(Claimant::default());
        let queue = builder().compensate_on_cancel().build(&rt, Arc::clone(&store)).unwrap();
        add_dead(&queue, 2).await;
        assert_eq!(queue.remove_all_dead().await.unwrap(), 2);
        queue.push(&String::new()).id("later").delay(MINUTE).await.unwrap();
        assert!(queue.run_now("later").await.unwrap());
        assert_eq!(store.commands.load(Ordering::Relaxed), 2, "no reply should trigger a probe");

        assert!(queue.cancel("later").await.unwrap());
        assert!(!queue.cancel("later").await.unwrap());
        assert_eq!(
            store.commands.load(Ordering::Relaxed),
            5,
            "the store should be probed only once"
        );
    });
}

#[test]
fn an_outage_is_not_taken_for_a_missing_feature() {
    let errors: [MakeError; 2] =
        [|| StoreError::refused("wrong password"), || StoreError::unavailable("down")];
    Sim::run(0, |rt| async move {
        for (error, calls) in errors.into_iter().flat_map(|e| (1..=4).map(move |n| (e, n))) {
            let store = Arc::new(Claimant::default());
            let queue = builder().build(&rt, Arc::clone(&store)).unwrap();
            add_dead(&queue, 1).await;

            *store.failures.lock().unwrap() = vec![error; calls];
            let failure = queue.remove_all_dead().await.unwrap_err();
            assert_eq!(failure.to_string(), error().to_string());

            store.failures.lock().unwrap().clear();
            assert_eq!(queue.remove_all_dead().await.unwrap(), 1);
            assert_eq!(lacking(queue.run_now("any").await), None);
        }
    });
}

#[test]
fn an_old_store_passes_the_conformance_suite() {
    Sim::run(0, |rt| async move {
        let store = Arc::new(Claimant::old());
        let open = async || {
            store.store.crash();
            Arc::clone(&store)
        };
        Suite::new(&rt).steps(60).check(open).await;
    });
}

#[test]
fn the_admin_page_offers_only_what_the_store_implements() {
    Sim::run(0, |rt| async move {
        for (store, is_offered) in [(Claimant::old(), false), (Claimant::default(), true)] {
            let queue = builder().build(&rt, store).unwrap();
            let mut admin = Admin::builder().queue(&queue).build().unwrap();
            let request = http::Request::get("/queues/tests").body(()).unwrap();
            let Ok(response) = admin.call(request).await;

            let details: Value = serde_json::from_str(response.body()).unwrap();
            assert_eq!(details["features"]["control"], true);
            assert_eq!(details["features"]["lifecycle"], is_offered);
            assert_eq!(details["features"]["repair"], is_offered);
        }
    });
}
