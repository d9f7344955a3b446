//! Each store passes the conformance suite.

use mtaio_jobs::conformance::Suite;
use mtaio_jobs::store::Command;
use mtaio_jobs::{FileStore, MemoryDisk, MemoryStore};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{ms, on_every_runtime};

use crate::support::direct::{DECADES, Direct, job_with};

async fn memory_store<R: Runtime>(rt: R) {
    let store = MemoryStore::with_sync_time(ms(1));
    let open = async || {
        store.crash();
        store.clone()
    };
    Suite::new(&rt).steps(60).check(open).await;
}

async fn file_store<R: Runtime>(rt: R) {
    let disk = MemoryDisk::new();
    let open = async || {
        disk.crash(&rt);
        FileStore::open_on(&disk).unwrap()
    };
    Suite::new(&rt).steps(60).check(open).await;
}

on_every_runtime!(seeds = 2; memory_store, file_store);

#[test]
fn memory_store_with_many_seeds() {
    Sim::explore(Explore::new().seeds(0..mtaio_test::scaled(100)), async |rt| {
        let store = MemoryStore::with_sync_time(ms(1));
        let open = async || {
            store.crash();
            store.clone()
        };
        Suite::new(&rt).check_random(open).await;
    });
}

/// Unlike a server, a file store loses its leases in a crash.
#[test]
fn file_store_with_several_seeds() {
    Sim::explore(Explore::new().seeds(0..5), async |rt| {
        let disk = MemoryDisk::new();
        let open = async || {
            disk.crash(&rt);
            FileStore::open_on(&disk).unwrap()
        };
        Suite::new(&rt).check_random(open).await;
    });
}

/// More jobs come due together than the ledger moves in one call.
#[test]
fn a_job_that_runs_now_goes_behind_a_backlog_of_its_key() {
    Sim::run(0, |rt| async move {
        let queue = Direct::new(&rt, MemoryStore::new());
        let keyed = |id: &str, delay| {
            job_with(id, |job| (job.key, job.delay) = (Some("key".to_owned()), delay))
        };
        queue.push([keyed("last", DECADES)]).await;
        queue.push((0..200).map(|id| keyed(&id.to_string(), ms(100)))).await;
        rt.sleep(ms(200)).await;
        queue.control(Command::RunNow(vec!["last".to_owned()], None)).await;
        assert_eq!(queue.counts().await.delayed, 0);
        assert_eq!(queue.drain(2).await.iter().position(|job| job.id == "last"), Some(200));
    });
}
