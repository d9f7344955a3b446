//! Files of earlier releases. `docs/internals/formats.md` describes them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use mtaio_jobs::{FileStore, JobQueue, JobQueueBuilder};
use mtaio_runtime::Runtime;
use mtaio_sim::Sim;
use redb::{Database, ReadableTable, TableDefinition};

use crate::file::files::Folder;
use crate::file::upgrades::use_all_features;
use crate::support::direct::Direct;
use crate::support::marked::expect_marks;
use crate::support::stores::{Notes, run_calls};

/// The folder with the sample files, which are packed by [`pack`].
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

pub(crate) fn sample(name: &str) -> Vec<u8> {
    unpack(&fs::read(Path::new(SAMPLES).join(name)).unwrap())
}

const AGE: Duration = Duration::from_hours(100 * 365 * 24);

fn queue<R: Runtime>(rt: &R, folder: &Folder) -> JobQueue<String> {
    let builder: JobQueueBuilder<String> = JobQueue::builder("mails").remember(AGE, 100);
    builder.build(rt, FileStore::open(folder.file()).unwrap()).unwrap()
}

#[test]
fn a_file_in_format_1_is_read() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("format_1")).unwrap();
    mtaio_tokio::block_on(async |rt| {
        let queue = queue(&rt, &folder);
        let counts = queue.counts().await.unwrap();
        let found =
            (counts.waiting, counts.running, counts.delayed, counts.dead, counts.remembered);
        assert_eq!(found, (4, 0, 1, 1, 1));
        let dead = queue.dead(0, 10).await.unwrap();
        assert_eq!((dead[0].id.as_str(), dead[0].error.as_str()), ("dead", "no such address"));
        assert!(!queue.push(&"again".to_owned()).id("done").await.unwrap().is_new);
        let notes = Notes::default();
        run_calls(&queue, 1, 4, async |job| {
            notes.add(format!("{} {} {}", *job, job.key().unwrap_or("-"), job.attempt()));
            Ok(())
        })
        .await;
        assert_eq!(notes.all(), ["free - 1", "first ada 1", "running bob 2", "second ada 1"]);
    })
    .unwrap();
}

#[test]
fn a_file_with_marks_is_read() {
    let folder = Folder::new();
    fs::write(folder.file(), sample("marks")).unwrap();
    let store = || FileStore::open(folder.file()).unwrap();
    Sim::run(0, async |sim| expect_marks(&sim, store()).await);
}

/// Changes the rows with the counters and with the jobs of the first queue.
fn change_rows(file: &Path, mut change: impl FnMut(&mut Vec<u8>)) {
    const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("jobs");
    let database = Database::open(file).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut table = transaction.open_table(ROWS).unwrap();
    for kind in [0, 1] {
        let first: &[u8] = &[1, 0, 0, 1, kind];
        let range = table.range(first..&[1, 0, 0, 1, kind + 1]).unwrap().map(Result::unwrap);
        let rows: Vec<_> = range.map(|(k, v)| (k.value().to_vec(), v.value().to_vec())).collect();
        assert!(!rows.is_empty());
        for (key, mut value) in rows {
            change(&mut value);
            table.insert(&*key, &*value).unwrap();
        }
    }
    drop(table);
    transaction.commit().unwrap();
}

/// After a rollback, an older release can use a newer release's file if the format is the same.
#[test]
fn fields_of_a_newer_release_are_kept() {
    const MORE: &[u8] = b"\x07later";
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let first = queue(&rt, &folder);
        first.push(&"a".to_owned()).id("a").key("ada").await.unwrap();
        drop(first);
        change_rows(&folder.file(), |row| row.extend(MORE));

        let again = queue(&rt, &folder);
        let report = run_calls(&again, 1, 2, async |job| {
            if job.attempt() == 1 { Err("once".to_owned()) } else { Ok(()) }
        });
        assert_eq!(report.await.succeeded, 1);
        assert_eq!(again.counts().await.unwrap().remembered, 1);
        drop(again);
        change_rows(&folder.file(), |row| assert!(row.ends_with(MORE), "{row:?}"));
    })
    .unwrap();
}

#[test]
#[ignore = "writes the file for a new format"]
fn write() {
    let folder = Folder::new();
    mtaio_tokio::block_on(async |rt| {
        let queue = Direct::new(&rt, FileStore::open(folder.file()).unwrap());
        use_all_features(&queue).await;
        drop(queue);
        let file = fs::read(folder.file()).unwrap();
        fs::write(Path::new(SAMPLES).join("format_2_closed"), pack(&file)).unwrap();
    })
    .unwrap();
}

/// The shortest run of equal bytes that is packed.
const RUN: usize = 16;

/// Run-length encodes a file. Each record holds the run's length (4 bytes, little-endian), its byte, the number of
/// literal bytes that follow, and those bytes.
fn pack(file: &[u8]) -> Vec<u8> {
    let run = |at: usize| file[at..].iter().take_while(|byte| **byte == file[at]).count();
    let (mut packed, mut at) = (Vec::new(), 0);
    while at < file.len() {
        let equal = Some(run(at)).filter(|run| *run >= RUN).unwrap_or(0);
        let others = at + equal;
        let mut end = others;
        while end < file.len() && run(end) < RUN {
            end += run(end);
        }
        packed.extend((equal as u32).to_le_bytes());
        packed.push(file[at]);
        packed.extend(((end - others) as u32).to_le_bytes());
        packed.extend(&file[others..end]);
        at = end;
    }
    packed
}

fn unpack(mut packed: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    while let Some(([a, b, c, d, byte, others @ ..], rest)) = packed.split_first_chunk::<9>() {
        let equal = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
        let others = u32::from_le_bytes(*others) as usize;
        file.resize(file.len() + equal, *byte);
        file.extend(&rest[..others]);
        packed = &rest[others..];
    }
    file
}
