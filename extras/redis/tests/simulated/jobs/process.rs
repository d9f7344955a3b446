//! Direct calls to the store, one attempt at a time.

use std::time::Duration;

use mtaio_jobs::JobQueue;
use mtaio_jobs::store::{
    Command, Detail, End, Ended, Hold, JobRecord, JobStore, NewJob, QueueInfo, Replace, Start,
    Started,
};
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::net::Link;

use super::World;
use super::formats::info;

pub(super) const MINUTE: Duration = Duration::from_mins(1);
pub(super) const HOUR: Duration = Duration::from_hours(1);

/// A client of one queue.
pub(super) struct Process {
    pub(super) store: RedisJobs,
    pub(super) info: QueueInfo,
}

pub(super) fn job(id: &str, key: Option<&str>) -> NewJob {
    let mut job = NewJob::new(id, id);
    (job.key, job.remember) = (key.map(Into::into), MINUTE);
    job
}

pub(super) fn replacement(id: &str, key: Option<&str>, payload: &str) -> NewJob {
    let mut job = job(id, key);
    (job.payload, job.replace) = (payload.into(), Some(Replace::default()));
    job
}

pub(super) fn start(job: &Started) -> Start {
    Start::new(job.id.clone(), job.fence)
}

pub(super) fn ids(id: &str) -> Vec<String> {
    vec![id.to_owned()]
}

impl Process {
    /// Connects to the queue `name`, with a lease of a minute. Calls take no time.
    pub(super) fn new(sim: &Sim, world: &World, name: &str) -> Self {
        world.net.set_all_links(Link::new());
        let store = RedisJobs::new(&world.client());
        let queue = JobQueue::builder(name).lease(MINUTE).build(sim, store.clone()).unwrap();
        Self { store, info: info(&queue) }
    }

    pub(super) async fn push(&self, job: NewJob) {
        assert!(self.store.push(&self.info, job).await.unwrap().is_new);
    }

    pub(super) async fn take(&self) -> Started {
        self.store.take(&self.info, Vec::new(), 1).await.unwrap().jobs.remove(0)
    }

    pub(super) async fn end(&self, job: &Started, end: End) -> Vec<(u64, Hold)> {
        let ended = vec![Ended::new(start(job), end)];
        self.store.take(&self.info, ended, 0).await.unwrap().overruled
    }

    /// Takes the next job, and ends its attempt.
    pub(super) async fn attempt(&self, end: End) -> Started {
        let job = self.take().await;
        self.end(&job, end).await;
        job
    }

    pub(super) async fn control(&self, command: Command) -> usize {
        self.store.control(&self.info, command).await.unwrap()
    }

    pub(super) async fn find(&self, id: &str) -> JobRecord {
        self.store.find(&self.info, ids(id), Detail::Full).await.unwrap().remove(0).unwrap()
    }

    /// Finishes the jobs that are ready, and returns their payloads.
    pub(super) async fn drain(&self) -> Vec<String> {
        let mut payloads = Vec::new();
        while self.store.counts(&self.info).await.unwrap().waiting > 0 {
            payloads.push(String::from_utf8(self.attempt(End::Finished).await.payload).unwrap());
        }
        payloads
    }
}
