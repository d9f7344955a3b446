//! A full disk rejects pushes, lets jobs finish, and accepts pushes again once they have.

use std::assert_matches;
use std::fs;
use std::io::Write;
use std::path::PathBuf;

use futures_util::future::join_all;
use mtaio_jobs::store::StoreError;
use mtaio_jobs::{FileStore, JobQueue, MemoryDisk, PushError};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use mtaio_test::is_soak;

use crate::support::stores::{builder, push, run_calls};

const MIB: u64 = 1024 * 1024;

fn disk_size() -> u64 {
    if is_soak() { 64 * MIB } else { 12 * MIB }
}

enum Disk {
    Memory(MemoryDisk),
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "mounting needs Linux"))]
    Mounted(PathBuf),
}

impl Disk {
    fn memory() -> Self {
        let disk = MemoryDisk::new();
        disk.set_capacity(Some(disk_size()));
        Self::Memory(disk)
    }

    fn open(&self) -> Result<FileStore, StoreError> {
        match self {
            Self::Memory(disk) => FileStore::open_on(disk),
            Self::Mounted(path) => FileStore::open(path.join("jobs.db")),
        }
    }

    fn queue<R: Runtime>(&self, rt: &R) -> JobQueue<String> {
        builder("tests").max_size(32 * MIB as usize).build(rt, self.open().unwrap()).unwrap()
    }

    /// Takes all free space, as a runaway log would.
    fn write_log(&self) {
        match self {
            Self::Memory(disk) => disk.set_capacity(Some(disk.used())),
            Self::Mounted(path) => {
                let log = fs::File::options().append(true).create(true).open(path.join("log"));
                let mut log = log.unwrap();
                while log.write_all(&[b'x'; 4096]).is_ok() {}
            }
        }
    }

    #[track_caller]
    fn assert_locked(&self) {
        assert_matches!(
            self.open(),
            Err(StoreError::InUse { .. }),
            "the file should still be locked"
        );
    }
}

#[track_caller]
fn assert_no_space(error: &PushError) {
    let is_no_space = matches!(error, PushError::Store { source: StoreError::NoSpace { .. }, .. });
    assert!(is_no_space, "{error:?}");
}

/// Pushes from many callers until each has been rejected. Returns how many jobs were accepted.
async fn fill(queue: &JobQueue<String>, callers: usize, size: usize) -> usize {
    let (value, before) = ("x".repeat(size), queue.counts().await.unwrap().jobs());
    let caller = async |_| {
        let mut accepted = 0;
        loop {
            match queue.push(&value).await {
                Ok(_) => accepted += 1,
                Err(error) => {
                    assert_no_space(&error);
                    return accepted;
                }
            }
        }
    };
    let accepted: usize = join_all((0..callers).map(caller)).await.into_iter().sum();
    assert!(accepted > 0);
    assert_eq!(queue.counts().await.unwrap().jobs(), before + accepted as u64);
    accepted
}

async fn finish(queue: &JobQueue<String>, jobs: usize, during_each: impl Fn() + Send + Sync) {
    let report = run_calls(queue, 32, jobs, async |_| {
        during_each();
        Ok(())
    });
    assert_eq!(report.await.succeeded, jobs as u64);
    assert_eq!((queue.counts().await.unwrap().jobs(), queue.stats().store_errors), (0, 0));
}

async fn emptied_queue<R: Runtime>(rt: &R, disk: &Disk) {
    let mut queue = disk.queue(rt);
    for restart in [false, true] {
        let jobs = fill(&queue, 8, 10_000).await;
        // Each of them takes 16 KiB. The second round must get as much space as the first.
        assert!(jobs as u64 * 16 * 1024 > (disk_size() - 8 * MIB) / 2, "only {jobs} jobs fit");
        finish(&queue, jobs, || {}).await;
        if restart {
            drop(queue);
            queue = disk.queue(rt);
        }
        push(&queue, &["small"]).await;
        finish(&queue, 1, || {}).await;
    }
}

async fn many_large_pushes<R: Runtime>(rt: &R, disk: &Disk) {
    let queue = disk.queue(rt);
    let jobs = fill(&queue, 100, 200_000).await;
    disk.assert_locked();
    finish(&queue, jobs, || {}).await;
    push(&queue, &["small"]).await;
}

async fn runaway_log<R: Runtime>(rt: &R, disk: &Disk) {
    let queue = disk.queue(rt);
    push(&queue, &["a"; 50]).await;
    disk.write_log();
    let value = "x".repeat(200_000);
    let mut jobs = 50;
    while queue.push(&value).await.inspect_err(assert_no_space).is_ok() {
        jobs += 1;
        disk.write_log();
    }
    disk.write_log();
    drop(queue);
    let queue = disk.queue(rt);
    finish(&queue, jobs, || {
        disk.write_log();
        disk.assert_locked();
    })
    .await;
}

/// The commit fails, so redb has to be reopened.
async fn job_larger_than_the_disk<R: Runtime>(rt: &R, disk: &Disk) {
    let queue = disk.queue(rt);
    push(&queue, &["a", "b"]).await;
    disk.write_log();
    assert_no_space(&queue.push(&"x".repeat(5 * MIB as usize)).await.unwrap_err());
    disk.assert_locked();
    finish(&queue, 2, || disk.write_log()).await;
}

#[test]
fn an_emptied_queue_accepts_pushes() {
    Sim::run(0, |rt| async move { emptied_queue(&rt, &Disk::memory()).await });
}

#[test]
fn jobs_finish_after_many_large_pushes() {
    Sim::run(0, |rt| async move { many_large_pushes(&rt, &Disk::memory()).await });
}

#[test]
fn jobs_finish_while_a_log_takes_all_free_space() {
    Sim::run(0, |rt| async move { runaway_log(&rt, &Disk::memory()).await });
}

#[test]
fn a_job_that_does_not_fit_is_rejected() {
    Sim::run(0, |rt| async move { job_larger_than_the_disk(&rt, &Disk::memory()).await });
}

/// A file that is more than half full isn't compacted, so the pushes have to reuse space inside it.
#[test]
fn pushes_reuse_space_while_another_queue_keeps_its_jobs() {
    Sim::run(0, |rt| async move {
        let disk = MemoryDisk::new();
        let store = FileStore::open_on(&disk).unwrap();
        let [busy, idle]: [JobQueue<String>; 2] =
            ["busy", "idle"].map(|name| builder(name).build(&rt, store.clone()).unwrap());
        // Each of these takes 256 KiB.
        let value = "x".repeat(132_000);
        push(&busy, &[value.as_str(); 16]).await;
        push(&idle, &[value.as_str(); 24]).await;
        disk.set_capacity(Some(disk.used()));
        fill(&idle, 1, value.len()).await;
        finish(&busy, 16, || {}).await;
        let jobs = fill(&busy, 1, value.len()).await;
        assert!(jobs >= 8, "only {jobs} jobs fit");
        finish(&busy, jobs, || {}).await;
    });
}

#[test]
fn the_file_stays_locked_after_a_failed_commit() {
    Sim::run(0, |rt| async move {
        let memory = MemoryDisk::new();
        let disk = Disk::Memory(memory.clone());
        let queue = disk.queue(&rt);
        memory.fail_next_sync();
        queue.push(&"a".to_owned()).await.unwrap_err();
        disk.assert_locked();
    });
}

/// Runs itself in a private mount namespace, where it mounts a small tmpfs for each scenario.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs Linux with unshare, mount and user namespaces"]
fn on_a_real_file_system() {
    use std::process::Command;

    use crate::file::files::Folder;

    const FOLDER: &str = "MTAIO_JOBS_MOUNT_FOLDER";
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        let folder = Folder::new();
        let output = Command::new("unshare")
            .args(["--map-root-user", "--mount"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "file::full_disk::on_a_real_file_system", "--ignored"])
            .env(FOLDER, folder.file().parent().unwrap())
            .output()
            .expect("`unshare` should be installed");
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|s| String::from_utf8_lossy(s));
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}{stderr}");
        return;
    };
    let mount = |name: &str| {
        let path = folder.join(name);
        fs::create_dir(&path).unwrap();
        let size = format!("size={}", disk_size());
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&path);
        assert!(mount.status().unwrap().success());
        Disk::Mounted(path)
    };
    mtaio_tokio::block_on(async |rt| {
        emptied_queue(&rt, &mount("emptied")).await;
        many_large_pushes(&rt, &mount("large")).await;
        runaway_log(&rt, &mount("log")).await;
        job_larger_than_the_disk(&rt, &mount("too large")).await;

        let disk = mount("full from the start");
        disk.write_log();
        let error = disk.open().unwrap_err();
        let StoreError::File { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), std::io::ErrorKind::StorageFull);
    })
    .unwrap();
}
