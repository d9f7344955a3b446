//! The formats of a file: format 1 is read and raised, and recovery keeps all that format 2 stores.

use std::assert_matches;
use std::fs;
use std::path::Path;

use mtaio_jobs::store::{Command, End, Filter, GroupQuery, Started, StoreError, StoredStep};
use mtaio_jobs::{FileStore, JobState, Priority};
use mtaio_runtime::Runtime;
use redb::{Database, ReadableTable, TableDefinition};

use crate::file::files::Folder;
use crate::file::formats::sample;
use crate::support::direct::{DECADES, Direct, grouped, ids, job, job_with, replacing};
use crate::support::stores::{builder, push};

pub(crate) fn open<R: Runtime>(rt: &R, file: &Path) -> Direct {
    Direct::new(rt, FileStore::open(file).unwrap())
}

/// Returns the format of a closed file, after replacing it if there is a new one.
pub(crate) fn format(file: &Path, new: Option<u8>) -> u8 {
    const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("jobs");
    const KEY: &[u8] = b"\0format";
    let database = Database::open(file).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut table = transaction.open_table(ROWS).unwrap();
    if let Some(new) = new {
        table.insert(KEY, &[new][..]).unwrap();
    }
    let format = table.get(KEY).unwrap().unwrap().value()[0];
    drop(table);
    transaction.commit().unwrap();
    format
}

async fn sorted_list(queue: &Direct, state: JobState) -> Vec<String> {
    let page = queue.list(Filter::State(state), None, 100).await;
    assert_eq!(page.next, None);
    let mut ids: Vec<_> = page.jobs.into_iter().map(|job| job.id).collect();
    ids.sort();
    ids
}

/// Commit 1b6d3ad6 wrote the sample, and it was copied while it was open. Each id says which state the job was in.
#[test]
fn jobs_of_format_1_in_every_state_work_with_the_new_methods() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_1_all_states")).unwrap();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        let waiting =
            ["behind removed", "behind retrying", "behind running", "due", "free", "running"];
        for (state, expected) in [
            (JobState::Waiting, &waiting[..]),
            (JobState::Delayed, &["later", "retrying"]),
            (JobState::Dead, &["dead"]),
            (JobState::Ended, &["done", "removed"]),
            (JobState::Cancelled, &["removed while running"]),
        ] {
            assert_eq!(sorted_list(&queue, state).await, expected);
        }
        let record = queue.find("retrying").await.unwrap();
        let found = (record.key.as_deref(), record.attempts, record.last_error.as_deref());
        assert_eq!(found, (Some("bob"), 1, Some("timed out")));
        assert_eq!(record.payload.unwrap(), b"\"retrying\"");
        drop(queue);
        assert_eq!(format(&folder.file(), None), 2);

        // The old jobs count as one group, and can be cancelled, replaced and given steps.
        let queue = Direct::with(&rt, FileStore::open(folder.file()).unwrap(), |builder| {
            builder.max_running_per_group(1)
        });
        queue.push([grouped("new", "tenant"), replacing("free", "replaced")]).await;
        queue.push([replacing("done", "again"), replacing("running", "successor")]).await;
        queue.cancel("retrying").await;
        queue.control(Command::Restart(vec!["dead".to_owned()])).await;
        let taken = queue.take(10).await;
        assert_eq!((ids(&taken), &taken[0].payload[..]), (vec!["free", "new"], &b"replaced"[..]));
        queue.step(&taken[0], "charge", b"7").await;
        queue.end(&taken[0], End::succeeded("result")).await;
        assert_eq!(queue.find("free").await.unwrap().result.unwrap(), b"result");
        // The successor of "running" has taken over, and has no key.
        let expected = [
            "behind removed",
            "due",
            "done",
            "behind running",
            "running",
            "behind retrying",
            "dead",
        ];
        assert_eq!(ids(&queue.drain(10).await), expected);
        let counts = queue.counts().await;
        assert_eq!((counts.waiting, counts.running, counts.delayed, counts.dead), (0, 1, 1, 0));
    })
    .unwrap();
}

#[test]
fn opening_a_file_gives_it_format_2() {
    let new = Folder::new();
    let old = Folder::new();
    fs::write(old.file(), sample("format_1")).unwrap();
    assert_eq!(format(&old.file(), None), 1);

    for folder in [new, old] {
        mtaio_tokio::block_on(async |rt| {
            open(&rt, &folder.file()).counts().await;
        })
        .unwrap();
        assert_eq!(format(&folder.file(), None), 2);
    }
}

#[test]
fn a_newer_format_is_neither_opened_nor_recovered() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_2")).unwrap();
    format(&folder.file(), Some(3));
    let before = fs::read(folder.file()).unwrap();

    mtaio_tokio::block_on(async |rt| {
        let recovered =
            FileStore::recover(&rt, folder.file(), folder.file().with_file_name("new.db"));
        for error in [FileStore::open(folder.file()).unwrap_err(), recovered.unwrap_err()] {
            assert_matches!(error, StoreError::Newer { found: 3, supported: 2 });
        }
    })
    .unwrap();
    assert!(fs::read(folder.file()).unwrap() == before, "the file should be unchanged");
}

/// Stores something in every table of format 2, and leaves four attempts running.
pub(crate) async fn use_all_features(queue: &Direct) {
    let done = queue.begin(grouped("done", "ada")).await;
    queue.end(&done, End::succeeded("result")).await;
    let dead = queue.begin(grouped("dead", "ada")).await;
    queue.step(&dead, "charge", b"3").await;
    queue.end(&dead, End::given_up("no such address")).await;
    let stepping = queue.begin(grouped("stepping", "ada")).await;
    queue.step(&stepping, "", b"cursor").await;
    queue.step(&stepping, "charge", b"7").await;
    queue.set_progress(&stepping, 400_000).await;
    for id in ["replaced", "cancelled", "cancelled and replaced"] {
        queue.begin(job(id)).await;
    }
    queue.cancel("cancelled").await;
    queue.cancel("cancelled and replaced").await;
    queue.push(["replaced", "cancelled and replaced"].map(|id| replacing(id, "successor"))).await;
    let urgent =
        job_with("urgent", |job| (job.priority, job.attributes) = (Priority::High, vec![1]));
    queue.push([urgent, grouped("paused", "bob"), grouped("delayed", "cy")]).await;
    queue.control(Command::PauseGroup("bob".to_owned())).await;
    queue.control(Command::PauseGroup("empty".to_owned())).await;
    queue.control(Command::DelayGroup("cy".to_owned(), DECADES)).await;
    queue.control(Command::Pause).await;
}

/// Checks what [`use_all_features`] stored, after its leases have expired.
async fn expect_all_features(queue: &Direct) {
    expect_features(queue, (5, ["cancelled and replaced", "replaced"])).await;
}

/// `attempts` has the number of attempts once the queue is resumed, and the order of the successors.
async fn expect_features(queue: &Direct, attempts: (usize, [&str; 2])) {
    let counts = queue.counts().await;
    assert_eq!((counts.waiting, counts.running, counts.dead, counts.remembered), (6, 0, 1, 2));
    assert_eq!((counts.is_paused, counts.groups, counts.blocked_groups), (true, 3, 3));
    let busiest = queue.store.groups(&queue.info, GroupQuery::Busiest(1)).await.unwrap().remove(0);
    assert_eq!((&*busiest.name, busiest.waiting, busiest.dead), ("ada", 1, 1));
    let members = queue.list(Filter::Group { name: "ada".to_owned(), state: None }, None, 10).await;
    assert_eq!(members.jobs.iter().map(|job| &*job.id).collect::<Vec<_>>(), ["dead", "stepping"]);
    assert_eq!(queue.find("done").await.unwrap().result.unwrap(), b"result");
    assert_eq!(queue.find("dead").await.unwrap().steps, [StoredStep::new("charge", "3")]);
    assert_eq!(queue.find("cancelled").await.unwrap().state, JobState::Cancelled);
    assert_eq!(queue.find("stepping").await.unwrap().progress, Some(400_000));
    assert_eq!(queue.take(1).await, []);

    queue.control(Command::Resume).await;
    let jobs = queue.drain(10).await;
    assert_eq!((&*jobs[0].id, &jobs[0].attributes[..]), ("urgent", &[1][..]));
    let stepping = jobs.iter().find(|job| job.id == "stepping").unwrap();
    assert_eq!(stepping.steps, [StoredStep::new("", "cursor"), StoredStep::new("charge", "7")]);
    let is_successor = |job: &&Started| job.payload == b"successor";
    let successors: Vec<_> = jobs.iter().filter(is_successor).map(|job| &*job.id).collect();
    assert_eq!((jobs.len(), successors), (attempts.0, attempts.1.to_vec()));
    for group in ["bob", "cy", "empty"] {
        queue.control(Command::ResumeGroup(group.to_owned())).await;
    }
    assert_eq!(ids(&queue.drain(10).await), ["paused", "delayed"]);
}

#[test]
fn a_file_in_format_2_is_read() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_2")).unwrap();
    mtaio_tokio::block_on(async |rt| expect_all_features(&open(&rt, &folder.file())).await)
        .unwrap();
}

/// Unlike the other samples, it has no region headers, and it holds redb's allocator state.
#[test]
fn a_file_that_redb_has_created_and_closed_is_read() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_2_closed")).unwrap();
    // Its successors have marks, so they take over without another attempt of the old job.
    let attempts = (4, ["replaced", "cancelled and replaced"]);
    mtaio_tokio::block_on(async |rt| expect_features(&open(&rt, &folder.file()), attempts).await)
        .unwrap();
}

#[test]
fn both_layouts_are_recovered_without_their_header() {
    for name in ["format_2", "format_2_closed"] {
        let folder = Folder::new();
        let mut file = sample(name);
        file[..4_096].fill(0);
        fs::write(folder.file(), file).unwrap();

        mtaio_tokio::block_on(async |rt| {
            let new = folder.file().with_file_name("new.db");
            let recovered = FileStore::recover(&rt, folder.file(), &new).unwrap();
            assert_eq!((recovered.jobs, recovered.dead), (6, 1), "{name}");
            expect_all_features(&open(&rt, &new)).await;
        })
        .unwrap();
    }
}

/// Where a large page can start depends on the layout.
#[test]
fn a_large_job_is_recovered_from_both_layouts_without_a_header_or_a_root() {
    const BRANCH: u8 = 2;
    let large = "x".repeat(10_000);
    let contains = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|found| found == part);

    for name in ["format_2", "format_2_closed"] {
        let folder = Folder::new();
        fs::write(folder.file(), sample(name)).unwrap();
        let new = folder.file().with_file_name("new.db");

        mtaio_tokio::block_on(async |rt| {
            let store = FileStore::open(folder.file()).unwrap();
            push(&builder("large").build(&rt, store).unwrap(), &[&large]).await;

            let mut file = fs::read(folder.file()).unwrap();
            for (number, page) in file.chunks_mut(4_096).enumerate() {
                // The page with the table's name holds its root.
                if number == 0 || page[0] == BRANCH || contains(&page[..64], b"jobs") {
                    page.fill(0);
                }
            }
            fs::write(folder.file(), file).unwrap();
            FileStore::recover(&rt, folder.file(), &new).unwrap();
        })
        .unwrap();

        assert!(contains(&fs::read(&new).unwrap(), large.as_bytes()), "{name}");
    }
}

#[test]
fn recovery_keeps_groups_steps_results_successors_and_pauses() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        use_all_features(&queue).await;
        drop(queue);
        let new = folder.file().with_file_name("new.db");
        let recovered = FileStore::recover(&rt, folder.file(), &new).unwrap();
        assert_eq!((recovered.jobs, recovered.dead, recovered.lost), (6, 1, Some(0)));
        assert_eq!(format(&new, None), 2);
        expect_all_features(&open(&rt, &new)).await;
    })
    .unwrap();
}

/// The idempotency keys of a job's steps are derived from its push time.
#[test]
fn recovery_keeps_push_times() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let before = open(&rt, &folder.file()).begin(job("a")).await;
        let new = folder.file().with_file_name("new.db");
        FileStore::recover(&rt, folder.file(), &new).unwrap();
        assert_eq!(open(&rt, &new).take(1).await[0].pushed_at, before.pushed_at);
    })
    .unwrap();
}

#[test]
fn a_job_that_has_lost_a_step_is_set_aside_and_a_lost_result_counts_as_evicted() {
    const PAGE: usize = 4_096;
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = open(&rt, &folder.file());
        // Large payloads keep the entries out of the pages that are damaged.
        let large = |id| job_with(id, |job| job.payload = vec![b'p'; 3 * PAGE]);
        let done = queue.begin(large("done")).await;
        let (damaged, intact) =
            (queue.begin(large("damaged")).await, queue.begin(large("intact")).await);
        queue.step(&intact, "charge", &[b'i'; 3 * PAGE]).await;
        queue.step(&damaged, "charge", &[b'x'; 3 * PAGE]).await;
        queue.end(&done, End::succeeded([b'x'; 3 * PAGE])).await;
        drop(queue);
        let mut file = fs::read(folder.file()).unwrap();
        file.chunks_mut(PAGE).filter(|page| *page == [b'x'; PAGE]).for_each(|page| page[0] = 0);
        fs::write(folder.file(), file).unwrap();

        let new = folder.file().with_file_name("new.db");
        let recovered = FileStore::recover(&rt, folder.file(), &new).unwrap();
        assert_eq!((recovered.jobs, recovered.lost), (1, Some(0)));
        assert_eq!(recovered.unchecked, [("mails unchecked".to_owned(), 1)].into());
        let queue = open(&rt, &new);
        assert_eq!(queue.find("damaged").await, None);
        assert_eq!(queue.find("intact").await.unwrap().steps.len(), 1);
        let done = queue.find("done").await.unwrap();
        assert_eq!(
            (done.state, done.result, done.is_result_evicted),
            (JobState::Succeeded, None, true)
        );
    })
    .unwrap();
}
