//! Each store passes the conformance suite.

use mtaio_jobs::conformance::Suite;
use mtaio_jobs::{FileStore, MemoryDisk, MemoryStore};
use mtaio_runtime::Runtime;
use mtaio_sim::{Explore, Sim};

use crate::common::ms;
use crate::common::on_every_runtime;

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
    Sim::explore(Explore::new().seeds(0..100), async |rt| {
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
