//! The marks at the end of a job's row survive a restart and a recovery, and are ignored once a rollback has made them
//! stale. `docs/internals/formats.md` describes them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use mtaio_jobs::store::{Command, DelayReason, End, NewJob, Replace};
use mtaio_jobs::{FileStore, Job, JobState};
use mtaio_runtime::Runtime;
use redb::{Database, ReadableTable, TableDefinition};

use crate::file::files::Folder;
use crate::file::formats::sample;
use crate::file::upgrades::open;
use crate::support::direct::{DECADES, Direct, ids, job, job_with};

const JOBS: u8 = 1;
const SUCCESSORS: u8 = 20;

/// Changes the first row of a table of the first queue, in a closed file.
fn change_row<T>(file: &Path, table: u8, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("jobs");
    let database = Database::open(file).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut rows = transaction.open_table(ROWS).unwrap();
    let range = &[1, 0, 0, 1, table][..]..&[1, 0, 0, 1, table + 1];
    let first = rows.range(range).unwrap().next().unwrap();
    let (key, mut value) = first.map(|(k, v)| (k.value().to_vec(), v.value().to_vec())).unwrap();
    let result = change(&mut value);
    rows.insert(&*key, &*value).unwrap();
    drop(rows);
    transaction.commit().unwrap();
    result
}

/// Returns the offset behind fields that are numbers (`n`) or short strings (`s`).
fn skip(row: &[u8], fields: &str) -> usize {
    fields.chars().fold(0, |at, field| match field {
        'n' => at + 1 + row[at..].iter().take_while(|byte| **byte >= 0x80).count(),
        _ => at + usize::from(row[at]).max(1),
    })
}

/// The fields of a job that releases without marks know.
const KNOWN: &str = "nnnnnnnnnssnnnnnnns";

fn marks(file: &Path) -> Vec<u8> {
    let marks = change_row(file, JOBS, |row| row[skip(row, KNOWN)..].to_vec());
    assert_eq!(marks[0], b'M');
    marks
}

/// Leaves the first job as if an older release had made all changes since it had these marks.
fn put_back(file: &Path, marks: &[u8]) {
    change_row(file, JOBS, |row| {
        row.truncate(skip(row, KNOWN));
        row.extend(marks);
    });
}

fn keyed(id: &str) -> NewJob {
    job_with(id, |job| job.key = Some("key".to_owned()))
}

fn successor(id: &str) -> NewJob {
    let mut job = keyed(id);
    (job.payload, job.replace) = (b"successor".to_vec(), Some(Replace::default()));
    job
}

fn run_now(id: &str, reason: Option<DelayReason>) -> Command {
    Command::RunNow(vec![id.to_owned()], reason)
}

fn displace(id: &str) -> Command {
    Command::Displace(vec![id.to_owned()])
}

async fn expect_no_effect(queue: &Direct, command: Command) {
    assert_eq!(queue.store.control(&queue.info, command.clone()).await.unwrap(), 0, "{command:?}");
}

fn recover<R: Runtime>(rt: &R, folder: &Folder, jobs: u64) -> Direct {
    let new = folder.file().with_file_name("new.db");
    let recovered = FileStore::recover(rt, folder.file(), &new).unwrap();
    assert_eq!((recovered.jobs, recovered.lost), (jobs, Some(0)));
    open(rt, &new)
}

#[test]
fn jobs_of_an_earlier_release_have_no_marks() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_1_all_states")).unwrap();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        assert_eq!(queue.find("later").await.unwrap().delay_reason, Some(DelayReason::Scheduled));
        assert_eq!(queue.find("retrying").await.unwrap().delay_reason, None);
        let dead = queue.find("dead").await.unwrap();
        assert!(dead.dead_for > Some(Duration::ZERO) && dead.dead_for == dead.age, "{dead:?}");
        expect_no_effect(&queue, displace("retrying")).await;
        expect_no_effect(&queue, run_now("retrying", Some(DelayReason::AwaitingRetry))).await;
        queue.control(run_now("retrying", None)).await;
        let retry = queue.take(10).await.pop().unwrap();
        let found = (&*retry.id, retry.attempt, retry.was_postponed, retry.is_woken);
        assert_eq!(found, ("retrying", 2, None, false));
    })
    .unwrap();
}

#[test]
fn marks_survive_a_restart_and_a_recovery() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let sleeping = queue.begin(job("sleeping")).await;
        queue.end(&sleeping, End::sleeping(DECADES).with_history(b"history".to_vec())).await;
        let displaced = queue.begin(job("displaced")).await;
        queue.end(&displaced, End::postponed("busy", DECADES)).await;
        queue.control(displace("displaced")).await;
        drop(queue);
        for queue in [recover(&rt, &folder, 2), open(&rt, &folder.file())] {
            let record = queue.find("sleeping").await.unwrap();
            let expected = (Some(DelayReason::Sleeping), &b"history"[..]);
            assert_eq!((record.delay_reason, &record.history[..]), expected);
            let attempt = queue.take(2).await.remove(0);
            assert_eq!((attempt.is_displaced, attempt.was_postponed), (true, Some(true)));
        }
    })
    .unwrap();
}

#[test]
fn a_job_that_an_older_release_put_to_sleep_is_not_displaced() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let first = queue.begin(job("a")).await;
        queue.end(&first, End::failed("no", DECADES / 2)).await;
        drop(queue);
        let awaiting_retry = marks(&folder.file());

        let queue = open(&rt, &folder.file());
        queue.control(run_now("a", None)).await;
        let second = queue.take(1).await.remove(0);
        queue.step(&second, "charge", b"7").await;
        queue.end(&second, End::sleeping(DECADES)).await;
        drop(queue);
        put_back(&folder.file(), &awaiting_retry);

        let queue = open(&rt, &folder.file());
        assert_eq!(queue.find("a").await.unwrap().delay_reason, None);
        expect_no_effect(&queue, displace("a")).await;
        expect_no_effect(&queue, run_now("a", Some(DelayReason::AwaitingRetry))).await;
        queue.control(run_now("a", None)).await;
        let third = queue.take(1).await.remove(0);
        assert_eq!((third.is_woken, third.was_postponed), (true, None));
    })
    .unwrap();
}

#[test]
fn a_job_that_an_older_release_has_run_is_no_longer_displaced() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let first = queue.begin(job("a")).await;
        queue.end(&first, End::failed("no", DECADES)).await;
        queue.control(displace("a")).await;
        drop(queue);
        let displaced = marks(&folder.file());

        let queue = open(&rt, &folder.file());
        let second = queue.take(1).await.remove(0);
        assert!(second.is_displaced);
        queue.end(&second, End::GivenBack).await;
        drop(queue);
        put_back(&folder.file(), &displaced);
        assert!(!open(&rt, &folder.file()).take(1).await[0].is_displaced);
    })
    .unwrap();
}

/// An older release gives a replacement the push time of the successor that it replaces.
#[test]
fn a_successor_that_an_older_release_has_postponed_does_not_run_early() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let first = queue.begin(keyed("a")).await;
        queue.step(&first, "charge", b"7").await;
        queue.push([successor("a"), keyed("b")]).await;
        drop(queue);
        change_row(&folder.file(), SUCCESSORS, |row| {
            // 2^56 microseconds after 1970.
            let due = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1];
            row.splice(skip(row, "nn")..skip(row, "nnn"), due);
        });
        let queue = open(&rt, &folder.file());
        assert_eq!(ids(&queue.drain(2).await), ["a", "b"]);
        assert_eq!(queue.find("a").await.unwrap().state, JobState::Delayed);
    })
    .unwrap();
}

#[test]
fn recovery_keeps_jobs_that_compensate() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let store = FileStore::open(folder.file()).unwrap();
        let undo = async |_: Job<String>| anyhow::Ok(());
        let queue = Direct::with(&rt, store, |queue| queue.on_cancel(undo));
        let running = queue.begin(keyed("running")).await;
        let sleeping = queue.begin(job("sleeping")).await;
        queue.push([keyed("behind")]).await;
        for attempt in [&running, &sleeping] {
            queue.step(attempt, "charge", b"7").await;
        }
        queue.end(&sleeping, End::sleeping(DECADES)).await;
        queue.cancel("running").await;
        queue.cancel("sleeping").await;
        drop(queue);

        let jobs = recover(&rt, &folder, 3).drain(3).await;
        assert_eq!(ids(&jobs), ["running", "sleeping", "behind"]);
        for attempt in &jobs[..2] {
            let found = (attempt.is_cancelled, attempt.attempt, attempt.steps.len());
            assert_eq!((found, &attempt.payload), ((true, 1, 1), &job(&attempt.id).payload));
        }
    })
    .unwrap();
}

#[test]
fn recovery_keeps_the_place_of_a_successor() {
    for is_cancelled in [false, true] {
        let folder = Folder::new();
        mtaio_tokio::block_on(async |rt| {
            let queue = open(&rt, &folder.file());
            let first = queue.begin(keyed("a")).await;
            queue.step(&first, "charge", b"7").await;
            if is_cancelled {
                queue.cancel("a").await;
            }
            queue.push([keyed("before"), successor("a"), keyed("behind")]).await;
            drop(queue);
            let queue = recover(&rt, &folder, 3);
            queue.push([keyed("new")]).await;
            let expected = &["a", "before", "a", "behind", "new"][usize::from(is_cancelled)..];
            assert_eq!(ids(&queue.drain(3).await), expected);
        })
        .unwrap();
    }
}
