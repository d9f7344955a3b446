//! Power failures in the middle of a commit, and again during the repair that follows.

use std::fs;

use futures_util::future::join_all;
use mtaio_jobs::{FileStore, JobQueue, MemoryDisk};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_test::is_soak;

use crate::file::files::Folder;
use crate::support::stores::{builder, push};

fn open(rt: &Sim, disk: &MemoryDisk) -> JobQueue<String> {
    let store = FileStore::open_on(disk).expect("the file should open after a power failure");
    builder("tests").max_size(usize::MAX).build(rt, store).unwrap()
}

/// A new file has room for 1 MiB, which a job of this size occupies, so the file has to grow.
const LARGE: usize = 530_000;

#[test]
fn the_file_opens_after_a_power_cut_while_it_grows() {
    // The commit takes about ten operations.
    for operations in 0..if is_soak() { 240 } else { 24 } {
        Sim::run(operations, |rt| async move {
            let disk = MemoryDisk::new();
            let queue = open(&rt, &disk);
            push(&queue, &["confirmed"]).await;
            disk.fail_after(operations % 12);
            let is_confirmed = queue.push(&"x".repeat(LARGE)).await.is_ok();
            disk.crash(&rt);
            let jobs = open(&rt, &disk).counts().await.unwrap().jobs();
            assert!(jobs == 2 || (jobs == 1 && !is_confirmed), "{jobs} jobs");
        });
    }
}

/// redb commits, and truncates the file, as it closes it.
#[test]
fn confirmed_jobs_survive_a_power_cut_while_the_file_closes() {
    for seed in 0..if is_soak() { 200 } else { 20 } {
        Sim::run(seed, |rt| async move {
            let disk = MemoryDisk::new();
            let queue = open(&rt, &disk);
            push(&queue, &["a", "b"]).await;
            disk.fail_after(seed % 20);
            drop(queue);
            disk.crash(&rt);
            assert_eq!(open(&rt, &disk).counts().await.unwrap().jobs(), 2);
        });
    }
}

#[test]
fn confirmed_jobs_survive_two_power_cuts_in_a_row() {
    Sim::run(0, |rt| async move {
        let disk = MemoryDisk::new();
        let (mut confirmed, mut interrupted_repairs) = (Vec::new(), 0);
        for round in 0..if is_soak() { 200 } else { 12 } {
            let queue = open(&rt, &disk);
            let value = "x".repeat(100);
            let again =
                join_all(confirmed.iter().map(|id| queue.push(&value).id(id).into_future()));
            let lost: Vec<_> =
                again.await.into_iter().filter(|r| r.as_ref().unwrap().is_new).collect();
            assert!(lost.is_empty(), "round {round}: {lost:?}");

            disk.fail_after(rt.entropy() % 40);
            while let Ok(receipt) = queue.push(&value).await {
                confirmed.push(receipt.id);
            }
            disk.crash(&rt);
            disk.fail_after(round % 12);
            let repaired = FileStore::open_on(&disk);
            interrupted_repairs += u32::from(repaired.is_err());
            disk.crash(&rt);
        }
        assert!(confirmed.len() > 5 && interrupted_repairs > 5);
    });
}

/// The rollback that this prevents takes a torn sector, which `MemoryDisk` doesn't simulate.
#[test]
fn commits_have_two_phases() {
    // From redb's description of its file header.
    const FLAGS: usize = 9;
    const TWO_PHASE_COMMIT: u8 = 4;
    // Windows doesn't let us read a locked file.
    if cfg!(windows) {
        return;
    }
    Sim::run(0, |rt| async move {
        let folder = Folder::new();
        let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
        push(&queue, &["a"]).await;
        assert_ne!(fs::read(folder.file()).unwrap()[FLAGS] & TWO_PHASE_COMMIT, 0);
    });
}
