//! A call that is no longer polled holds up no other call.

use std::sync::Arc;

use mtaio_jobs::{FileStore, MemoryDisk};
use mtaio_runtime::DynRuntime;
use mtaio_test::{LONG, on_every_runtime};

use crate::support::unpolled::sweep_jobs;

on_every_runtime!(seeds = 2; file_store);

async fn file_store(rt: DynRuntime) {
    let store = FileStore::open_on(&MemoryDisk::new()).unwrap();
    sweep_jobs(&rt, Arc::new(store), 6 * LONG).await;
}
