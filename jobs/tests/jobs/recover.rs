//! The readable jobs of a damaged file are copied into a new one.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::Duration;

use mtaio_jobs::store::{Recovered, StoreError};
use mtaio_jobs::{FileStore, JobQueue};
use mtaio_runtime::Runtime;

use crate::files::Folder;
use crate::stores::{builder, run_calls};

const PAGE: usize = 4096;
const JOBS: u64 = 400;
const DEAD: u64 = 3;

/// `name` is that of a queue whose own one is lost.
fn open<R: Runtime>(
    rt: &R,
    folder: &Folder,
    file: &str,
    name: Option<&String>,
) -> JobQueue<String> {
    let store = FileStore::open(folder.file().with_file_name(file)).unwrap();
    let queue = name.map_or_else(|| builder("mails"), |name| JobQueue::builder(name.clone()));
    queue.max_attempts(1).build(rt, store).unwrap()
}

fn value(id: u64) -> String {
    format!("{id} {}", "x".repeat(200))
}

/// A file with jobs of seven keys, a delayed one, dead ones, and one that has ended.
async fn fill<R: Runtime>(rt: &R, folder: &Folder) -> Vec<u8> {
    let queue = open(rt, folder, "jobs.db", None);
    queue.push(&String::new()).id("done").await.unwrap();
    run_calls(&queue, 1, 1, async |_| Ok(())).await;
    for id in 0..DEAD {
        queue.push(&value(id)).id(format!("dead {id}")).await.unwrap();
    }
    run_calls(&queue, 1, DEAD as usize, async |_| Err("no".to_owned())).await;
    queue.push(&value(0)).id(0).delay(Duration::from_secs(3_600)).await.unwrap();
    let ids: Vec<u64> = (1..JOBS).collect();
    for group in ids.chunks(50) {
        let values: Vec<String> = group.iter().map(|id| value(*id)).collect();
        let pushes = group.iter().zip(&values);
        let pushes = pushes.map(|(id, value)| queue.push(value).id(id).key(id % 7).into_future());
        futures_util::future::try_join_all(pushes).await.unwrap();
    }
    drop(queue);
    fs::read(folder.file()).unwrap()
}

/// Writes a damaged file, recovers it, and runs what was found.
async fn recover<R: Runtime>(rt: &R, folder: &Folder, damaged: &[u8], how: &str) -> Recovered {
    fs::write(folder.file(), damaged).unwrap();
    let new = folder.file().with_file_name("new.db");
    let recovered = match FileStore::recover(rt, folder.file(), &new) {
        Ok(recovered) => recovered,
        Err(error) => panic!("{how}: {error}"),
    };
    assert!(fs::read(folder.file()).unwrap() == damaged, "{how}: it was changed");
    let queue = open(rt, folder, "new.db", recovered.unnamed.first());
    let counts = queue.counts().await.unwrap();
    assert_eq!((counts.jobs(), counts.dead), (recovered.jobs, recovered.dead), "{how}");
    let last: Mutex<BTreeMap<String, u64>> = Mutex::default();
    if counts.waiting > 0 {
        let report = run_calls(&queue, 8, counts.waiting as usize, async |job| {
            let id: u64 = job.id().parse().unwrap();
            assert!(*job == value(id), "{how}: {id} has another value");
            let before = last.lock().unwrap().insert(job.key().unwrap().to_owned(), id);
            assert!(before < Some(id), "{how}: {id} after {before:?}");
            Ok(())
        });
        assert_eq!(report.await.succeeded, counts.waiting, "{how}");
    }
    drop(queue);
    for file in ["new.db", "new.db.reserve"] {
        fs::remove_file(folder.file().with_file_name(file)).unwrap();
    }
    recovered
}

#[test]
fn what_can_be_read_is_recovered() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let whole = fill(&rt, &folder).await;
        let all = recover(&rt, &folder, &whole, "whole").await;
        assert_eq!((all.jobs, all.dead, all.lost), (JOBS, DEAD, Some(0)));

        let used: Vec<usize> = (0..whole.len() / PAGE)
            .filter(|page| whole[page * PAGE..][..PAGE].iter().any(|byte| *byte != 0))
            .collect();
        let mut results = Vec::new();
        for (number, page) in used.iter().step_by(used.len().div_ceil(40)).enumerate() {
            let mut damaged = whole.clone();
            let how = if number % 2 == 0 {
                damaged[page * PAGE..][..PAGE].fill(0);
                format!("page {page} is empty")
            } else {
                // Near the start, where each page has something.
                damaged[page * PAGE + 9 + number] ^= 0x10;
                format!("a bit of page {page} is wrong")
            };
            results.push((how.clone(), recover(&rt, &folder, &damaged, &how).await));
        }
        for part in [95, 80, 60] {
            // Of the part with jobs.
            let end = (used[1] + (used[used.len() - 1] - used[1]) * part / 100) * PAGE + 100;
            let how = format!("cut off at {part} %");
            results.push((how.clone(), recover(&rt, &folder, &whole[..end], &how).await));
        }
        for (how, Recovered { jobs, dead, lost, lost_ids, .. }) in &results {
            println!(
                "{how}: {jobs} jobs, {dead} dead, lost: {lost:?}, of these known: {}",
                lost_ids.len()
            );
            if let Some(lost) = lost {
                assert_eq!(jobs + dead + lost, JOBS + DEAD, "{how}");
                assert!(lost_ids.len() as u64 <= *lost, "{how}");
            }
        }
        let one_page = &results[..results.len() - 3];
        let few = one_page.iter().filter(|(_, found)| found.jobs * 10 < JOBS * 9).count();
        assert!(
            few * 10 <= one_page.len(),
            "one page took more than a tenth of the jobs {few} times"
        );
    })
    .unwrap();
}

#[test]
fn nothing_is_recovered_from_or_into_another_file() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let new = folder.file().with_file_name("new.db");
        let refused = || FileStore::recover(&rt, folder.file(), &new).unwrap_err();
        assert!(matches!(refused(), StoreError::File { .. }), "there is no file");
        fs::write(folder.file(), "my notes".repeat(10_000)).unwrap();
        assert_eq!(
            refused().to_string(),
            "the job store is damaged: nothing in the file can be read"
        );
        assert!(!new.exists());
        fs::write(&new, "").unwrap();
        let refusal = refused().to_string();
        assert!(refusal.contains("new.db") && refusal.contains("exists"), "{refusal}");
        fs::remove_file(folder.file()).unwrap();
        let _open = FileStore::open(folder.file()).unwrap();
        assert!(matches!(refused(), StoreError::InUse { .. }));
    })
    .unwrap();
}
