//! The stores under test, and helpers for queues.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::time::Backoff;
use mtaio_jobs::store::JobStore;
use mtaio_jobs::{FileStore, Job, JobQueue, JobQueueBuilder, MemoryDisk, MemoryStore, RunSummary};
use mtaio_runtime::Runtime;
use serde::Serialize;
use serde::de::DeserializeOwned;

thread_local! {
    /// Opened once per test, because opening is slow in an unoptimized build.
    static FILE: FileStore = FileStore::open_on(&MemoryDisk::new()).unwrap();
    static CALLS: Cell<u32> = const { Cell::new(0) };
}

/// Returns one store of each kind. Queues built after this call get fresh names, so they start empty.
pub(crate) fn stores() -> Vec<Arc<dyn JobStore>> {
    CALLS.update(|calls| calls + 1);
    vec![Arc::new(MemoryStore::new()), Arc::new(FILE.with(Clone::clone))]
}

/// A queue with a short backoff.
pub(crate) fn builder<T: Serialize + DeserializeOwned + 'static>(name: &str) -> JobQueueBuilder<T> {
    let name = format!("{name} {}", CALLS.get());
    JobQueue::builder(name).backoff(Backoff::constant(Duration::from_millis(10)))
}

/// A queue on each store.
pub(crate) fn queues<R: Runtime>(rt: &R) -> Vec<JobQueue<String>> {
    stores().into_iter().map(|store| builder("tests").build(rt, store).unwrap()).collect()
}

pub(crate) async fn push(queue: &JobQueue<String>, values: &[&str]) {
    for value in values {
        assert!(queue.push(&(*value).to_owned()).await.unwrap().is_new);
    }
}

/// A log that handlers append to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    pub(crate) fn add(&self, note: impl ToString) {
        self.0.lock().unwrap().push(note.to_string());
    }

    pub(crate) fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

/// Runs `work` for each job until it has been called `calls` times, and those calls have ended.
pub(crate) async fn run_calls<F: Future<Output = Result<(), String>> + Send>(
    queue: &JobQueue<String>,
    workers: usize,
    calls: usize,
    work: impl Fn(Job<String>) -> F + Send + Sync,
) -> RunSummary {
    let (stop, count) = (CancellationToken::new(), Notes::default());
    let run = queue.run(workers, |job| {
        count.add("");
        if count.len() == calls {
            stop.cancel();
        }
        work(job)
    });
    run.until(&stop).await.into_result().unwrap()
}
