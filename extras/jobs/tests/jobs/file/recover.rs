//! The readable jobs of a damaged file are copied into a new one.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::time::Duration;

use mtaio_jobs::store::{Recovered, StoreError};
use mtaio_jobs::{FileStore, JobQueue};
use mtaio_runtime::Runtime;

use crate::file::files::Folder;
use crate::support::stores::run_calls;

const PAGE: usize = 4096;
const JOBS: u64 = 400;
const DEAD: u64 = 3;

/// An upper bound on the job entries in one page.
const MOST_IN_PAGE: u64 = 150;

/// A page's first byte: a leaf holds rows, and a branch holds links to other pages and their checksums.
const LEAF: u8 = 1;
const BRANCH: u8 = 2;

/// Pass `name` to open a queue that lost its original name, or one that holds unchecked jobs.
fn open<R: Runtime>(
    rt: &R,
    folder: &Folder,
    file: &str,
    name: Option<&String>,
) -> JobQueue<String> {
    let store = FileStore::open(folder.file().with_file_name(file)).unwrap();
    let queue = JobQueue::builder(name.map_or("mails", String::as_str));
    queue.max_attempts(1).remember(Duration::from_mins(1), 1).build(rt, store).unwrap()
}

/// Job 1's value is larger than a page.
fn value(id: impl ToString) -> String {
    let id = id.to_string();
    format!("{id} {}", "x".repeat(if id == "1" { 3 * PAGE } else { 200 }))
}

/// A file with jobs of seven keys, a delayed one, dead ones, and one that has ended.
async fn fill<R: Runtime>(rt: &R, folder: &Folder) -> Vec<u8> {
    let queue = open(rt, folder, "jobs.db", None);
    queue.push(&value("done")).id("done").await.unwrap();
    run_calls(&queue, 1, 1, async |_| Ok(())).await;
    for id in (0..DEAD).map(|number| format!("dead {number}")) {
        queue.push(&value(&id)).id(id).await.unwrap();
    }
    run_calls(&queue, 1, DEAD as usize, async |_| Err("no".to_owned())).await;
    queue.push(&value(0)).id(0).delay(Duration::from_hours(1)).await.unwrap();
    let ids: Vec<u64> = (1..JOBS).collect();
    for group in ids.chunks(50) {
        let values: Vec<String> = group.iter().map(value).collect();
        let pushes = group.iter().zip(&values);
        let pushes = pushes.map(|(id, value)| queue.push(value).id(id).key(id % 7).into_future());
        futures_util::future::try_join_all(pushes).await.unwrap();
    }
    drop(queue);
    fs::read(folder.file()).unwrap()
}

/// Runs the waiting jobs, and checks their values and their order within each key.
async fn run<R: Runtime>(rt: &R, queue: &JobQueue<String>, how: &str) {
    let waiting = queue.counts().await.unwrap().waiting;
    let last: Mutex<BTreeMap<String, u64>> = Mutex::default();
    if waiting > 0 {
        let report = run_calls(queue, 8, waiting as usize, async |job| {
            assert!(*job == value(job.id()), "{how}: {} has another value", job.id());
            if let Some(key) = job.key() {
                let id: u64 = job.id().parse().unwrap();
                let before = last.lock().unwrap().insert(key.to_owned(), id);
                assert!(before < Some(id), "{how}: {id} after {before:?}");
            }
            Ok(())
        });
        // A value that can't be decoded never reaches the handler, so the run would hang.
        let report = mtaio::time::timeout(rt, Duration::from_mins(1), report).await.expect(how);
        assert_eq!(report.succeeded, waiting, "{how}");
    }
}

/// Writes a damaged file and recovers it. Returns how many of its jobs are missing, and the result.
async fn recover<R: Runtime>(
    rt: &R,
    folder: &Folder,
    damaged: &[u8],
    how: &str,
    runs: bool,
) -> (u64, Recovered) {
    fs::write(folder.file(), damaged).unwrap();
    let new = folder.file().with_file_name("new.db");
    let recovered = match FileStore::recover(rt, folder.file(), &new) {
        Ok(recovered) => recovered,
        Err(error) => panic!("{how}: {error}"),
    };
    println!("{how}: {recovered:?}");
    // Otherwise nobody would know that there is something to recover.
    if recovered.lost != Some(0) || !recovered.unchecked.is_empty() {
        let opened = FileStore::open(folder.file());
        assert_matches!(
            opened,
            Err(StoreError::Damaged { .. }),
            "{how}: the file should be reported as damaged"
        );
    }
    assert!(fs::read(folder.file()).unwrap() == damaged, "{how}: the file should be unchanged");
    let queue = open(rt, folder, "new.db", recovered.unnamed.first());
    let counts = queue.counts().await.unwrap();
    assert_eq!((counts.jobs(), counts.dead), (recovered.jobs, recovered.dead), "{how}");
    if runs {
        run(rt, &queue, how).await;
    }
    drop(queue);
    for (name, jobs) in &recovered.unchecked {
        let queue = open(rt, folder, "new.db", Some(name));
        let counts = queue.counts().await.unwrap();
        assert_eq!(counts.jobs() + counts.dead, *jobs, "{how}");
        run(rt, &queue, how).await;
    }
    for file in ["new.db", "new.db.reserve"] {
        fs::remove_file(folder.file().with_file_name(file)).unwrap();
    }
    let found = recovered.jobs + recovered.dead + recovered.unchecked.values().sum::<u64>();
    let missing = (JOBS + DEAD).saturating_sub(found);
    assert!(recovered.lost.is_none_or(|lost| lost == missing), "{how}");
    (missing, recovered)
}

fn page(file: &mut [u8], number: usize) -> &mut [u8] {
    &mut file[number * PAGE..][..PAGE]
}

/// The pages that are not empty. Their layout differs from run to run.
fn used(file: &[u8]) -> Vec<usize> {
    let pages = file.chunks(PAGE).enumerate();
    pages.filter(|(_, page)| page.iter().any(|byte| *byte != 0)).map(|(at, _)| at).collect()
}

#[test]
fn a_damaged_page_costs_only_the_jobs_in_it() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let whole = fill(&rt, &folder).await;
        let (_, all) = recover(&rt, &folder, &whole, "whole", true).await;
        assert_eq!((all.jobs, all.dead, all.lost), (JOBS, DEAD, Some(0)));
        assert_eq!(all.unchecked, BTreeMap::new());

        // All pages that link to others, and a sample of the rest.
        let pages = used(&whole).into_iter().filter(|number| {
            let page = &whole[number * PAGE..][..PAGE];
            let names_the_table = page[..64].windows(4).any(|name| name == b"jobs");
            page[0] == BRANCH || names_the_table || number % 7 == 0
        });
        for (turn, number) in pages.enumerate() {
            let mut damaged = whole.clone();
            let how = if turn % 2 == 0 {
                page(&mut damaged, number).fill(0);
                format!("page {number} is empty")
            } else {
                // Flip a bit near the start, where every page holds data.
                page(&mut damaged, number)[9 + turn] ^= 0x10;
                format!("a bit of page {number} is wrong")
            };
            let (missing, recovered) = recover(&rt, &folder, &damaged, &how, turn % 5 == 0).await;
            assert!(missing <= MOST_IN_PAGE, "{how}: {missing} are missing");
            assert!(recovered.lost_ids.len() as u64 <= missing, "{how}");
        }
    })
    .unwrap();
}

#[test]
fn jobs_whose_checksums_are_lost_are_set_aside() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let mut damaged = fill(&rt, &folder).await;
        for number in used(&damaged) {
            let page = page(&mut damaged, number);
            if page[0] == BRANCH {
                page.fill(0);
            }
        }

        for how in ["no branches", "no branches and no header"] {
            let (missing, recovered) = recover(&rt, &folder, &damaged, how, true).await;
            assert_eq!((missing, recovered.jobs, recovered.lost), (0, 0, None), "{how}");
            assert_eq!(recovered.unchecked.keys().collect::<Vec<_>>(), ["mails unchecked"]);
            page(&mut damaged, 0).fill(0);
        }
    })
    .unwrap();
}

/// Unlinked pages hold both the job with the damaged value and the remains of jobs that have ended.
#[test]
fn wrong_values_and_ended_jobs_do_not_come_back() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder, "jobs.db", None);
        queue.push(&value(1)).id(1).delay(Duration::from_hours(1)).await.unwrap();
        let small = value(2);
        let pushes = (2..1_002).map(|id| queue.push(&small).id(id).into_future());
        futures_util::future::try_join_all(pushes).await.unwrap();
        run_calls(&queue, 1_000, 1_000, async |_| Ok(())).await;
        drop(queue);
        let mut damaged = fs::read(folder.file()).unwrap();
        damaged.chunks_mut(PAGE).filter(|page| *page == [b'x'; PAGE]).for_each(|page| page[0] = 0);
        fs::write(folder.file(), damaged).unwrap();
        let new = folder.file().with_file_name("new.db");
        let recovered = FileStore::recover(&rt, folder.file(), new).unwrap();
        assert_eq!((recovered.jobs, recovered.unchecked.len()), (0, 0));
        assert_eq!((recovered.lost, recovered.lost_ids), (Some(1), vec!["1".to_owned()]));
    })
    .unwrap();
}

#[test]
fn the_start_of_a_file_that_is_cut_off_is_recovered() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let whole = fill(&rt, &folder).await;
        let mut leaves = used(&whole);
        leaves.retain(|number| whole[number * PAGE] == LEAF);
        for cut in [1, 2, leaves.len() / 3] {
            let end = leaves[leaves.len() - cut] * PAGE + 100;
            let how = format!("without the last {cut} leaves");
            let (missing, _) = recover(&rt, &folder, &whole[..end], &how, true).await;
            let most = (cut as u64 * MOST_IN_PAGE).min(JOBS - 1);
            assert!(missing <= most, "{how}: {missing} are missing");
        }
    })
    .unwrap();
}

#[test]
fn nothing_is_recovered_from_or_into_another_file() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let new = folder.file().with_file_name("new.db");
        let refused = || FileStore::recover(&rt, folder.file(), &new).unwrap_err();
        assert_matches!(refused(), StoreError::File { .. }, "a missing file should be an error");
        fs::write(folder.file(), "my notes".repeat(10_000)).unwrap();
        assert_eq!(
            refused().to_string(),
            "the job store is damaged: nothing in the file can be read"
        );
        assert!(!new.exists());
        fs::write(&new, "").unwrap();
        let refusal = mtaio::with_causes(&refused());
        assert!(refusal.contains("new.db") && refusal.contains("exists"), "{refusal}");
        fs::remove_file(folder.file()).unwrap();
        let _open = FileStore::open(folder.file()).unwrap();
        assert_matches!(refused(), StoreError::InUse { .. });
    })
    .unwrap();
}
