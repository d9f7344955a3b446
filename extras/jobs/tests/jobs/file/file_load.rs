//! The file's writer under load: a busy blocking pool, and more pushers than workers.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures_util::future::{join, join_all};
use mtaio::time::timeout;
use mtaio_jobs::store::{JobStore, NewJob};
use mtaio_jobs::{FileStore, JobQueue, MemoryDisk};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_tokio::Tokio;

use crate::contract::custom::Custom;
use crate::file::files::Folder;
use crate::support::stores::{builder, push, run_calls};

#[test]
fn a_store_works_while_the_blocking_pool_is_full() {
    let mut tokio = tokio::runtime::Builder::new_current_thread();
    tokio.max_blocking_threads(1).enable_time().build().unwrap().block_on(async {
        let (rt, folder) = (Tokio::current().unwrap(), Folder::new());
        let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
        push(&queue, &["a"]).await;

        let barrier = Arc::new(Barrier::new(2));
        let in_pool = Arc::clone(&barrier);
        let blocker = tokio::task::spawn_blocking(move || (in_pool.wait(), in_pool.wait()));
        barrier.wait();
        let work = async {
            push(&queue, &["b", "c"]).await;
            run_calls(&queue, 2, 3, async |_| Ok(())).await.succeeded
        };
        let succeeded = timeout(&rt, Duration::from_mins(1), work).await;
        barrier.wait();
        blocker.await.unwrap();
        assert_eq!(succeeded.ok(), Some(3));

        // The pool now runs the task that was left behind, which must not disturb the store.
        rt.unblock(|| {}).await.unwrap();
        assert_eq!(queue.counts().await.unwrap().remembered, 3);
        drop(queue);
        FileStore::open(folder.file()).expect("the thread should release the file");
    });
}

async fn store(rt: &Sim) -> Custom {
    let store = Custom::new(FileStore::open_on(&MemoryDisk::new()).unwrap(), |_| {});
    let queue: JobQueue<String> = builder("tests").build(rt, store.clone()).unwrap();
    push(&queue, &["first"]).await;
    store
}

#[test]
fn a_worker_overtakes_waiting_pushes() {
    Sim::run(0, |rt| async move {
        let store = store(&rt).await;
        let info = store.info();
        let mut pushes: Vec<_> =
            (0..500).map(|id| store.push(&info, NewJob::new(id.to_string(), "1"))).collect();
        for push in &mut pushes {
            assert!(futures_util::FutureExt::now_or_never(push).is_none());
        }
        let (taken, pushed) = join(store.take(&info, Vec::new(), 1), join_all(pushes)).await;
        assert_eq!(taken.unwrap().counts.waiting, 0, "the worker should overtake the pushes");
        assert!(pushed.iter().all(|pushed| pushed.as_ref().unwrap().is_new));
    });
}

#[test]
fn callers_that_keep_waiting_are_never_rejected() {
    Sim::run(0, |rt| async move {
        let store = store(&rt).await;
        let info = store.info();
        let mut calls: Vec<_> = (0..10_100).map(|_| store.counts(&info)).collect();
        for call in &mut calls {
            assert!(futures_util::FutureExt::now_or_never(call).is_none());
        }
        assert!(join_all(calls).await.iter().all(Result::is_ok));
    });
}
