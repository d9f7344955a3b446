//! The file store's locking, permissions and error handling.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::FutureExt;
use mtaio_jobs::store::{JobStore, StoreError};
use mtaio_jobs::{FileStore, JobQueue, MemoryDisk};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{TempDir, in_virtual_time, on_every_runtime};

use crate::contract::custom::Custom;
use crate::support::stores::{Notes, builder, push, run_calls};

/// A temporary folder for one store.
pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(TempDir::new())
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.0.join("jobs.db")
    }
}

#[track_caller]
fn refused(path: &Path) -> String {
    mtaio::with_causes(&FileStore::open(path).unwrap_err())
}

async fn jobs_are_there_after_a_restart<R: Runtime>(rt: R) {
    let folder = Folder::new();
    let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
    push(&queue, &["a", "b"]).await;
    let in_use = FileStore::open(folder.file()).unwrap_err();
    assert_matches!(in_use, StoreError::InUse { .. });
    drop(queue);
    let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
    assert_eq!(run_calls(&queue, 2, 2, async |_| Ok(())).await.succeeded, 2);
}

#[cfg(unix)] // Windows reports other errors.
#[test]
fn a_file_that_cannot_be_opened_is_named() {
    let folder = Folder::new();
    let missing = folder.0.join("missing/jobs.db");
    let refusal = refused(&missing);
    assert!(refusal.starts_with(&format!("can't open the job store {}: ", missing.display())));
    assert!(refused(&folder.0).contains("irectory"));

    fs::write(folder.file(), "").unwrap();
    let mut permissions = fs::metadata(folder.file()).unwrap().permissions();
    permissions.set_readonly(true);
    fs::set_permissions(folder.file(), permissions).unwrap();
    // Root may write to it.
    if fs::OpenOptions::new().write(true).open(folder.file()).is_err() {
        assert!(refused(&folder.file()).contains("ermission denied"));
    }
}

#[test]
fn a_reserve_that_cannot_be_written_is_not_reported_as_a_full_disk() {
    let folder = Folder::new();
    drop(FileStore::open(folder.file()).unwrap());
    // Unlike a read-only folder, this stops root too.
    let reserve = folder.0.join("jobs.db.reserve");
    fs::remove_file(&reserve).unwrap();
    fs::create_dir(&reserve).unwrap();
    let error = FileStore::open(folder.file()).unwrap_err();
    let StoreError::File { source, .. } = &error else { panic!("{error:?}") };
    assert_ne!(source.kind(), std::io::ErrorKind::StorageFull);
    assert!(source.to_string().starts_with(&format!("can't write {}: ", reserve.display())));
}

#[cfg(unix)]
#[test]
fn a_new_file_is_private_and_an_existing_one_keeps_its_mode() {
    use std::os::unix::fs::PermissionsExt;

    let folder = Folder::new();
    let mode_after_opening = || {
        drop(FileStore::open(folder.file()).unwrap());
        fs::metadata(folder.file()).unwrap().permissions().mode() & 0o777
    };
    assert_eq!(mode_after_opening(), 0o600);

    fs::set_permissions(folder.file(), fs::Permissions::from_mode(0o640)).unwrap();
    assert_eq!(mode_after_opening(), 0o640);
}

#[cfg(unix)]
#[test]
fn a_dangling_symlink_creates_its_target() {
    use std::os::unix::fs::symlink;

    let folder = Folder::new();
    fs::create_dir(folder.0.join("data")).unwrap();
    symlink("data/link", folder.file()).unwrap();
    symlink("real.db", folder.0.join("data/link")).unwrap();
    let _store = FileStore::open(folder.file()).unwrap();
    assert!(folder.file().is_symlink());
    assert!(folder.0.join("data/real.db.reserve").is_file());
    let target = FileStore::open(folder.0.join("data/real.db"));
    assert_matches!(target, Err(StoreError::InUse { .. }));

    let cycle = folder.0.join("cycle");
    symlink(&cycle, &cycle).unwrap();
    assert_matches!(FileStore::open(&cycle), Err(StoreError::File { .. }));
}

/// The files are left unchanged.
#[test]
fn damaged_files_are_refused() {
    let folder = Folder::new();
    let path = folder.file();
    fs::write(&path, "my notes".repeat(1_000)).unwrap();
    assert_eq!(refused(&path), "the job store is damaged: the file is not that of a job store");
    assert_eq!(fs::read(&path).unwrap(), "my notes".repeat(1_000).as_bytes());

    fs::remove_file(&path).unwrap();
    drop(FileStore::open(&path).unwrap());
    let whole = fs::read(&path).unwrap();
    for length in [100, 5_000, whole.len() / 2, whole.len() - 4_096] {
        fs::write(&path, &whole[..length]).unwrap();
        let refusal = refused(&path);
        assert!(refusal.starts_with("the job store is damaged: "), "{length} bytes: {refusal}");
        assert_eq!(fs::read(&path).unwrap(), &whole[..length], "the file should be unchanged");
    }
    fs::write(&path, &whole).unwrap();
    assert!(FileStore::open(&path).is_ok());
}

#[test]
fn a_flipped_bit_in_the_header_loses_no_job() {
    /// The fields before the commit slots, which have no checksum.
    const UNCHECKED_BYTES: usize = 32;

    Sim::run(0, |rt| async move {
        let folder = Folder::new();
        let queue = builder("tests").build(&rt, FileStore::open(folder.file()).unwrap()).unwrap();
        push(&queue, &["a", "b"]).await;
        drop(queue);
        let whole = fs::read(folder.file()).unwrap();

        for at in 0..UNCHECKED_BYTES {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(folder.file(), &damaged).unwrap();

            match FileStore::open(folder.file()) {
                Ok(store) => {
                    let queue: JobQueue<String> = builder("tests").build(&rt, store).unwrap();
                    assert_eq!(queue.counts().await.unwrap().waiting, 2, "byte {at}");
                }
                Err(error) => {
                    assert_matches!(error, StoreError::Damaged { .. }, "byte {at}: {error}");
                    assert!(fs::read(folder.file()).unwrap() == damaged, "byte {at}: changed");
                }
            }
        }
    });
}

#[test]
fn an_empty_file_becomes_a_store() {
    let folder = Folder::new();
    fs::write(folder.file(), "").unwrap();
    drop(FileStore::open(folder.file()).unwrap());
    assert!(FileStore::open(folder.file()).is_ok());
}

#[test]
fn a_database_of_another_program_is_refused() {
    for name in ["users", "jobs"] {
        let folder = Folder::new();
        let table: redb::TableDefinition<'_, u64, u64> = redb::TableDefinition::new(name);
        let database = redb::Database::create(folder.file()).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(table).unwrap().insert(1, 1).unwrap();
        transaction.commit().unwrap();
        drop(database);
        let before = fs::read(folder.file()).unwrap();

        let text = "the job store is damaged: the file is a redb database of another program";
        assert_eq!(refused(&folder.file()), text);
        assert!(fs::read(folder.file()).unwrap() == before, "the file should be unchanged");
    }
}

/// redb 2.6 takes a whole-file lock, and later versions take byte-range locks.
#[test]
fn a_store_and_both_kinds_of_lock_exclude_each_other() {
    let folder = Folder::new();
    let is_in_use = || matches!(FileStore::open(folder.file()), Err(StoreError::InUse { .. }));

    let store = FileStore::open(folder.file()).unwrap();
    let file = fs::File::open(folder.file()).unwrap();
    assert_matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
    // On Windows, redb waits for a whole-file lock instead of failing.
    if cfg!(not(windows)) {
        let database = redb::Database::open(folder.file());
        assert_matches!(database, Err(redb::DatabaseError::DatabaseAlreadyOpen));
    }
    drop(store);

    file.try_lock().unwrap();
    assert!(is_in_use());
    // Wine reports an error although it unlocks. The next line fails if the lock remains.
    let _ = file.unlock();

    let _database = redb::Database::open(folder.file()).unwrap();
    assert!(is_in_use());
}

/// The OS reports lost writes only once. Pushes that are confirmed afterwards must still be durable.
async fn a_failed_sync_is_reported<R: Runtime>(rt: R) {
    let disk = MemoryDisk::new();
    let queue = builder("tests").build(&rt, FileStore::open_on(&disk).unwrap()).unwrap();
    push(&queue, &["a"]).await;
    disk.fail_next_sync();
    assert!(queue.push(&"unknown".to_owned()).await.is_err());
    rt.sleep(Duration::from_millis(1_100)).await;
    push(&queue, &["b"]).await;
    disk.crash(&rt);
    drop(queue);

    let queue = builder("tests").build(&rt, FileStore::open_on(&disk).unwrap()).unwrap();
    let notes = Notes::default();
    let jobs = queue.counts().await.unwrap().waiting as usize;
    let report = run_calls(&queue, 1, jobs, async |job| {
        notes.add(&*job);
        Ok(())
    });
    assert_eq!(report.await.succeeded, jobs as u64);
    let confirmed: Vec<_> = notes.all().into_iter().filter(|job| job != "unknown").collect();
    assert_eq!(confirmed, ["a", "b"]);
}

/// Calls outlive their callers, so they must not pile up. A worker can always report an outcome.
#[test]
fn calls_that_wait_are_limited() {
    Sim::run(0, |rt| async move {
        let store = Custom::new(FileStore::open_on(&MemoryDisk::new()).unwrap(), |_| {});
        let queue: JobQueue<String> = builder("tests").build(&rt, store.clone()).unwrap();
        push(&queue, &["a"]).await;
        let refused = (0..10_001).filter_map(|_| queue.counts().now_or_never()).collect::<Vec<_>>();
        assert_matches!(*refused, [Err(StoreError::Unavailable { .. })], "{refused:?}");
        assert_eq!(store.take(&store.info(), Vec::new(), 1).await.unwrap().jobs.len(), 1);
        assert_eq!(queue.counts().await.unwrap().running, 1);
    });
}

/// New jobs are refused, and those in the queue are finished.
async fn jobs_finish_on_a_full_disk<R: Runtime>(rt: R) {
    let disk = MemoryDisk::new();
    let queue = builder("tests").build(&rt, FileStore::open_on(&disk).unwrap()).unwrap();
    disk.set_capacity(Some(disk.used() + 1_000_000));
    let value = "x".repeat(20_000);
    let mut pushed = 0;
    let refusal = loop {
        match queue.push(&value).key(pushed % 7).await {
            Ok(_) => pushed += 1,
            Err(refusal) => break refusal,
        }
        assert!(pushed < 1_000);
    };
    assert!(refusal.is_full(), "{refusal}");
    assert!(pushed > 10);
    let report = run_calls(&queue, 4, pushed, async |job| {
        rt.yield_now().await;
        assert_eq!(*job, value);
        Ok(())
    });
    assert_eq!(report.await.succeeded, pushed as u64);
    assert_eq!(queue.counts().await.unwrap().jobs(), 0);
    // Pushes succeed again once there is space.
    disk.set_capacity(None);
    rt.sleep(Duration::from_millis(1_100)).await;
    push(&queue, &["a"]).await;
}

on_every_runtime!(seeds = 3; jobs_are_there_after_a_restart);

in_virtual_time!(seeds = 3; jobs_finish_on_a_full_disk, a_failed_sync_is_reported);
