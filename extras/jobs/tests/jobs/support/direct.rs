//! Calls a store directly, without workers.

use std::sync::Arc;
use std::time::Duration;

use mtaio_jobs::store::{
    Command, Counts, Detail, End, Ended, Filter, Hold, JobRecord, JobStore, NewJob, QueueInfo,
    RecordPage, Replace, Start, Started, StoredStep, Update,
};
use mtaio_jobs::{JobQueue, JobQueueBuilder, MemoryStore};
use mtaio_runtime::Runtime;

/// Half of how long the ids in sample files are remembered.
pub(crate) const DECADES: Duration = Duration::from_hours(50 * 365 * 24);

/// The settings that a queue passes to its store.
pub(crate) fn info_of<R: Runtime>(rt: &R, builder: JobQueueBuilder<String>) -> QueueInfo {
    let queue = builder.build(rt, MemoryStore::new()).unwrap();
    queue.push(&String::new()).into_new_job().unwrap().0.clone()
}

/// A job whose value is its id.
pub(crate) fn job(id: &str) -> NewJob {
    let mut job = NewJob::new(id, format!("{id:?}"));
    job.remember = 2 * DECADES;
    job
}

pub(crate) fn job_with(id: &str, change: impl FnOnce(&mut NewJob)) -> NewJob {
    let mut job = job(id);
    change(&mut job);
    job
}

pub(crate) fn grouped(id: &str, group: &str) -> NewJob {
    job_with(id, |job| job.group = Some(group.to_owned()))
}

pub(crate) fn replacing(id: &str, payload: &str) -> NewJob {
    job_with(id, |job| (job.payload, job.replace) = (payload.into(), Some(Replace::default())))
}

pub(crate) fn start(job: &Started) -> Start {
    Start::new(job.id.clone(), job.fence)
}

pub(crate) struct Direct {
    pub(crate) store: Arc<dyn JobStore>,
    pub(crate) info: QueueInfo,
}

impl Direct {
    /// The queue `mails`, whose leases outlast a test.
    pub(crate) fn new<R: Runtime>(rt: &R, store: impl JobStore) -> Self {
        Self::with(rt, store, |builder| builder)
    }

    pub(crate) fn with<R: Runtime>(
        rt: &R,
        store: impl JobStore,
        settings: impl FnOnce(JobQueueBuilder<String>) -> JobQueueBuilder<String>,
    ) -> Self {
        let builder = JobQueue::builder("mails").lease(Duration::from_hours(1));
        Self { store: Arc::new(store), info: info_of(rt, settings(builder.max_jobs(u64::MAX))) }
    }

    pub(crate) async fn push(&self, jobs: impl IntoIterator<Item = NewJob>) {
        let mut jobs = jobs.into_iter().peekable();
        while jobs.peek().is_some() {
            let results = self.store.push_all(&self.info, jobs.by_ref().take(1_000).collect());
            assert!(results.await.unwrap().into_iter().all(|result| result.unwrap().is_new));
        }
    }

    pub(crate) async fn take(&self, limit: usize) -> Vec<Started> {
        self.store.take(&self.info, Vec::new(), limit).await.unwrap().jobs
    }

    /// Pushes a job, which must be the next one, and takes it.
    pub(crate) async fn begin(&self, job: NewJob) -> Started {
        let id = job.id.clone();
        self.push([job]).await;
        let started = self.take(1).await.remove(0);
        assert_eq!(started.id, id);
        started
    }

    pub(crate) async fn end(&self, job: &Started, end: End) {
        self.store.take(&self.info, vec![Ended::new(start(job), end)], 0).await.unwrap();
    }

    /// Takes and finishes jobs in batches until none can be taken, and returns them.
    pub(crate) async fn drain(&self, batch: usize) -> Vec<Started> {
        let (mut all, mut ended) = (Vec::new(), Vec::new());
        loop {
            let jobs = self.store.take(&self.info, ended, batch).await.unwrap().jobs;
            if jobs.is_empty() {
                return all;
            }
            ended = jobs.iter().map(|job| Ended::new(start(job), End::Finished)).collect();
            all.extend(jobs);
        }
    }

    pub(crate) async fn step(&self, job: &Started, name: &str, value: &[u8]) {
        let mut update = Update::new(start(job));
        update.steps.push(StoredStep::new(name, value));
        assert_eq!(self.store.update(&self.info, vec![update]).await.unwrap(), [Hold::Held]);
    }

    pub(crate) async fn set_progress(&self, job: &Started, progress: u32) {
        let mut update = Update::new(start(job));
        update.progress = Some(progress);
        assert_eq!(self.store.update(&self.info, vec![update]).await.unwrap(), [Hold::Held]);
    }

    /// Sends a command that changes one thing.
    pub(crate) async fn control(&self, command: Command) {
        assert_eq!(
            self.store.control(&self.info, command.clone()).await.unwrap(),
            1,
            "{command:?}"
        );
    }

    pub(crate) async fn cancel(&self, id: &str) {
        self.control(Command::Cancel(vec![id.to_owned()])).await;
    }

    pub(crate) async fn find(&self, id: &str) -> Option<JobRecord> {
        self.store.find(&self.info, vec![id.to_owned()], Detail::Full).await.unwrap().remove(0)
    }

    pub(crate) async fn list(
        &self,
        filter: Filter,
        after: Option<String>,
        limit: usize,
    ) -> RecordPage {
        self.store.list(&self.info, filter, after, limit).await.unwrap()
    }

    pub(crate) async fn counts(&self) -> Counts {
        self.store.counts(&self.info).await.unwrap()
    }
}

pub(crate) fn ids(jobs: &[Started]) -> Vec<&str> {
    jobs.iter().map(|job| job.id.as_str()).collect()
}
