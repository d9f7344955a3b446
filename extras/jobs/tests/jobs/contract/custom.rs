//! A third-party store, which builds its replies with the public constructors. That is why it
//! doesn't use `Proxy`.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::pipeline::{Outcome, Source};
use mtaio::time::timeout;
use mtaio_jobs::store::{
    Command, Counts, DeadJob, Detail, Ended, Filter, GroupQuery, GroupStatus, Hold, JobRecord,
    JobStore, NewJob, Pushed, QueueInfo, RecordPage, Started, StoreFuture, Taken, Update,
};
use mtaio_jobs::{Job, JobExt, JobQueue, MemoryStore};
use mtaio_sim::Sim;

use crate::support::stores::{Notes, builder, push, run_calls};

#[derive(Clone)]
pub(crate) struct Custom {
    store: Arc<dyn JobStore>,
    info: Arc<Mutex<Option<QueueInfo>>>,
    /// Called after each take with the number of jobs taken.
    after_take: Arc<dyn Fn(usize) + Send + Sync>,
}

impl Custom {
    pub(crate) fn new(
        store: impl JobStore,
        after_take: impl Fn(usize) + Send + Sync + 'static,
    ) -> Self {
        Self { store: Arc::new(store), info: Arc::default(), after_take: Arc::new(after_take) }
    }

    /// The queue of the last push.
    pub(crate) fn info(&self) -> QueueInfo {
        self.info.lock().unwrap().clone().unwrap()
    }
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)+) => {$(
        fn $method<'a>(&'a self, queue: &'a QueueInfo, $($name: $type),*) -> StoreFuture<'a, $output> {
            self.store.$method(queue, $($name),*)
        }
    )+};
}

impl JobStore for Custom {
    fn push<'a>(&'a self, queue: &'a QueueInfo, job: NewJob) -> StoreFuture<'a, Pushed> {
        *self.info.lock().unwrap() = Some(queue.clone());
        Box::pin(async move {
            let pushed = self.store.push(queue, job).await?;
            Ok(Pushed::new(pushed.is_new, pushed.counts))
        })
    }

    fn take<'a>(
        &'a self,
        queue: &'a QueueInfo,
        ended: Vec<Ended>,
        most: usize,
    ) -> StoreFuture<'a, Taken> {
        Box::pin(async move {
            let found = self.store.take(queue, ended, most).await?;
            let jobs = found.jobs.into_iter().map(|job| {
                let mut started = Started::new(job.fence, job.id, job.payload);
                started.attempt = job.attempt;
                started.last_error = job.last_error;
                started.was_interrupted = job.was_interrupted;
                started
            });
            let mut taken = Taken::new(jobs.collect(), found.counts);
            (taken.next_due, taken.version) = (found.next_due, found.version);
            (self.after_take)(taken.jobs.len());
            Ok(taken)
        })
    }

    fn wait<'a>(
        &'a self,
        queue: &'a QueueInfo,
        since: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        self.store.wait(queue, since)
    }

    fn dead<'a>(
        &'a self,
        queue: &'a QueueInfo,
        after: u64,
        most: usize,
    ) -> StoreFuture<'a, Vec<DeadJob>> {
        Box::pin(async move {
            let dead = self.store.dead(queue, after, most).await?.into_iter();
            Ok(dead.map(|job| DeadJob::new(job.number, job.id, job.payload, job.error)).collect())
        })
    }

    forward! {
        retry(ids: Vec<String>) -> usize;
        remove(ids: Vec<String>) -> usize;
        counts() -> Counts;
        update(updates: Vec<Update>) -> Vec<Hold>;
        find(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        find_durable(ids: Vec<String>, detail: Detail) -> Vec<Option<JobRecord>>;
        list(filter: Filter, after: Option<String>, limit: usize) -> RecordPage;
        control(command: Command) -> usize;
        groups(query: GroupQuery) -> Vec<GroupStatus>;
        queue_names(limit: usize) -> Vec<String>;
    }
}

#[test]
fn a_store_of_another_crate_works() {
    Sim::run(0, |rt| async move {
        let store = Custom::new(MemoryStore::new(), |_| {});
        let queue = builder("tests").max_attempts(1).build(&rt, store).unwrap();
        push(&queue, &["good", "bad"]).await;
        let work = async |job: Job<String>| {
            if *job == "bad" { Err("no".to_owned()) } else { Ok(()) }
        };
        let report = run_calls(&queue, 1, 2, work).await;
        assert_eq!((report.succeeded, report.given_up), (1, 1));
        let dead = queue.dead(0, 9).await.unwrap();
        assert_eq!((dead[0].error.as_str(), dead[0].attempts), ("no", 1));
    });
}

/// Without a push time, the step would get the idempotency key of an earlier job with the same id.
#[test]
fn a_step_does_not_run_if_the_store_omits_the_push_time() {
    Sim::run(0, |rt| async move {
        let store = Custom::new(MemoryStore::new(), |_| {});
        let queue = builder("tests").max_attempts(1).build(&rt, store).unwrap();
        push(&queue, &["a"]).await;

        let work = async |job: Job<String>| job.step("a", async |_| Err::<(), _>("it ran")).await;
        assert_eq!(queue.run(1, work).until_empty().await.given_up, 1);

        let error = queue.dead(0, 1).await.unwrap().remove(0).error;
        assert!(error.ends_with("without setting `pushed_at`"), "{error}");
    });
}

#[test]
fn a_job_that_comes_with_the_stop_is_not_started() {
    for seed in 0..20 {
        Sim::run(seed, |rt| async move {
            let stop = CancellationToken::new();
            let stopping = stop.clone();
            let store = Custom::new(MemoryStore::new(), move |jobs| {
                if jobs > 0 {
                    stopping.cancel();
                }
            });
            let queue = builder("tests").build(&rt, store).unwrap();
            push(&queue, &["a"]).await;
            let notes = Notes::default();
            let run = queue.run(1, async |_job| {
                notes.add("");
                Ok::<(), String>(())
            });
            let report = run.until(&stop).await;
            assert_eq!((notes.len(), report.given_back), (0, 1));
            assert_eq!(queue.counts().await.unwrap().waiting, 1);
        });
    }
}

#[test]
fn a_run_ends_when_its_store_panics() {
    const LONG: Duration = Duration::from_secs(20);
    mtaio_tokio::block_on(async |rt| {
        let store = Custom::new(MemoryStore::new(), |jobs| assert!(jobs > 0, "planted"));
        let queue: JobQueue<String> = builder("tests").build(&rt, store).unwrap();
        let run = queue.run(1, async |_job| Ok::<(), String>(())).into_future();
        let report = timeout(&rt, LONG, run).await.unwrap();
        assert!(report.error.unwrap().to_string().contains("planted"));

        push(&queue, &["a"]).await;
        let (_job, receipt) = queue.take().await.unwrap().unwrap();
        // The outcome is reported by the next take, which returns no job and so panics.
        let settled = timeout(&rt, LONG, queue.settle(&receipt, &Outcome::Finish)).await;
        assert!(settled.unwrap().is_err());
    })
    .unwrap();
}

/// Otherwise, a worker that is waiting for the last push would never wake up.
#[test]
fn pushes_at_the_same_time_wake_workers() {
    const PUSHES: u64 = 4;
    let store = Custom::new(MemoryStore::new(), |_| {});
    mtaio_tokio::block_on(async |rt| {
        let queue: JobQueue<String> =
            builder("tests").max_jobs(u64::MAX).build(&rt, store.clone()).unwrap();
        push(&queue, &["a"]).await;
        let info = store.info();
        let version = async || store.take(&info, Vec::new(), 0).await.unwrap().version;
        let before = version().await;
        push(&queue, &["a"]).await;
        let mut last = version().await;
        let step = last - before;
        for round in 0..mtaio_test::scaled(5_000) {
            let pushes: Vec<_> = (0..PUSHES)
                .map(|_| {
                    let queue = queue.clone();
                    tokio::spawn(async move { push(&queue, &["a"]).await })
                })
                .collect();
            for push in pushes {
                push.await.unwrap();
            }
            last += PUSHES * step;
            let woken = futures_util::FutureExt::now_or_never(store.wait(&info, last - 1));
            assert!(woken.is_some(), "the worker was not woken in round {round}");
        }
    })
    .unwrap();
}
