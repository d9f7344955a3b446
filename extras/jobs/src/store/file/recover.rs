//! Copies the readable jobs of a damaged file to a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mtaio_runtime::{DynRuntime, Runtime};

use super::disk::{Disk, SystemDisk, sync_parent, with_suffix};
use super::engine::{Engine, FileRows};
use super::found::{FoundQueue, Job, is_cancelled, read};
use super::pages::Pages;
use crate::store::entry::Place;
use crate::store::ledger::{Conditions, Ledger, transact};
use crate::store::table::Keys;
use crate::store::{Command, QueueInfo, StoreError};

/// The result of [`FileStore::recover`](super::FileStore::recover): how many jobs were copied, and which are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The number of verified jobs that were copied to their queues and will run.
    pub jobs: u64,
    /// The number of dead jobs that were copied.
    pub dead: u64,
    /// A lower bound on the number of lost jobs, including dead ones. `None` if the number is unknown; it may be zero.
    pub lost: Option<u64>,
    /// The ids of lost jobs whose id is readable but whose value is not.
    pub lost_ids: Vec<String>,
    /// The names given to queues whose names were lost, such as `recovered 1`. Build a queue with that name to run its jobs.
    pub unnamed: Vec<String>,
    /// The queues that hold jobs whose checksums were lost, such as `mails unchecked`, with the number of jobs in each.
    /// No other field counts these jobs. They may be corrupt, may lack steps, headers or a successor, or may have finished
    /// long ago. Build a queue with that name to run them.
    pub unchecked: BTreeMap<String, u64>,
}

/// How many jobs one transaction copies.
const BATCH_SIZE: usize = 500;

pub(super) fn recover<R: Runtime>(
    rt: &R,
    damaged: &Path,
    new: &Path,
) -> Result<Recovered, StoreError> {
    let failed = |path: &Path, kind: ErrorKind| StoreError::File {
        path: path.display().to_string().into(),
        source: kind.into(),
    };
    let disk = SystemDisk::new(damaged);
    let pages = Pages::new(disk.open()?.ok_or_else(|| failed(damaged, ErrorKind::NotFound))?);
    if new.exists() {
        return Err(failed(new, ErrorKind::AlreadyExists));
    }
    let (queues, gaps) = read(&pages)?;
    if queues.is_empty() {
        return Err(StoreError::damaged("nothing in the file can be read"));
    }
    // Write to a temporary file, so that the new file only appears once it is complete.
    let [part, reserve] = [".part", ".part.reserve"].map(|suffix| with_suffix(new, suffix));
    let remove = |path: &Path| match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(path, error.kind())),
        _ => Ok(()),
    };
    // An earlier attempt may have crashed halfway.
    remove(&part)?;
    let mut engine = Engine::open(Arc::new(SystemDisk::new(&part)))?;
    let mut recovered = Recovered { lost: Some(0), ..Recovered::default() };
    let mut names = queues.values().filter_map(|queue| queue.name.clone()).collect();
    for (number, mut queue) in queues {
        let name = queue.name.take().unwrap_or_else(|| {
            let name = format!("recovered {number}");
            recovered.unnamed.push(name.clone());
            name
        });
        let expected = queue.counters.as_ref().map(|counters| counters.jobs.total());
        let lost_ids = &mut recovered.lost_ids;
        let [checked, unchecked] = queue.take_jobs(Keys::new(number), &gaps, lost_ids);
        copy_pauses(rt, &mut engine, &name, &queue)?;
        let copied = copy(rt, &pages, &mut engine, &name, &checked, lost_ids)?;
        recovered.jobs += copied.jobs;
        recovered.dead += copied.dead;
        let mut found = copied.jobs + copied.dead + copied.cancelled;
        if !unchecked.is_empty() {
            let name = unchecked_queue_name(&name, &mut names);
            let copied = copy(rt, &pages, &mut engine, &name, &unchecked, lost_ids)?;
            found += copied.jobs + copied.dead;
            recovered.unchecked.insert(name, copied.jobs + copied.dead);
        }
        recovered.lost = recovered
            .lost
            .zip(expected)
            .map(|(lost, expected)| lost + expected.saturating_sub(found));
    }
    drop(engine);
    remove(&reserve)?;
    fs::rename(&part, new).map_err(|error| failed(new, error.kind()))?;
    sync_parent(new).map_err(|error| failed(new, error.kind()))?;
    Ok(recovered)
}

/// Picks a name for a queue's unverified jobs that is not in `names` yet, and adds it.
fn unchecked_queue_name(name: &str, names: &mut BTreeSet<String>) -> String {
    /// Keeps the result within the 200 bytes of a queue name, at up to 4 bytes per character.
    const MAX_CHARS: usize = 40;
    let start: String = name.chars().take(MAX_CHARS).collect();
    let mut name = format!("{start} unchecked");
    let mut number = 1;
    while !names.insert(name.clone()) {
        number += 1;
        name = format!("{start} unchecked {number}");
    }
    name
}

/// How many jobs were copied into a queue.
#[derive(Default)]
struct Copied {
    jobs: u64,
    dead: u64,
    cancelled: u64,
}

fn copy<R: Runtime>(
    rt: &R,
    pages: &Pages,
    engine: &mut Engine,
    name: &str,
    jobs: &[Job],
    lost_ids: &mut Vec<String>,
) -> Result<Copied, StoreError> {
    let mut copied = Copied::default();
    for batch in jobs.chunks(BATCH_SIZE) {
        let mut readable = Vec::with_capacity(batch.len());
        for job in batch {
            let Some(parts) = job.read(pages) else {
                lost_ids.push(job.id.clone());
                continue;
            };
            match job.entry.place {
                Place::Ended { .. } => {}
                Place::Dead { .. } => copied.dead += 1,
                _ if is_cancelled(&job.entry) && parts.successor.is_none() => copied.cancelled += 1,
                _ => copied.jobs += 1,
            }
            readable.push((job, parts));
        }
        write(rt, engine, name, |ledger| {
            readable.iter().try_for_each(|(job, parts)| ledger.restore(&job.id, &job.entry, parts))
        })?;
    }
    Ok(copied)
}

fn copy_pauses<R: Runtime>(
    rt: &R,
    engine: &mut Engine,
    name: &str,
    queue: &FoundQueue,
) -> Result<(), StoreError> {
    if queue.is_paused == Some(true) {
        write(rt, engine, name, |ledger| ledger.control(&Command::Pause).map(drop))?;
    }
    let blocked: Vec<_> = queue.groups.iter().filter(|(_, group)| group.is_blocked()).collect();
    for batch in blocked.chunks(BATCH_SIZE) {
        write(rt, engine, name, |ledger| {
            batch.iter().try_for_each(|(name, group)| ledger.restore_group(name, group))
        })?;
    }
    Ok(())
}

/// Runs one transaction on a queue of the new file, without limits.
fn write<R: Runtime>(
    rt: &R,
    engine: &mut Engine,
    name: &str,
    work: impl FnOnce(&mut Ledger<'_, FileRows<'_>>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let info = QueueInfo {
        lease: Duration::ZERO,
        max_jobs: u64::MAX,
        max_dead: u64::MAX,
        max_remembered: u64::MAX,
        max_result_bytes: u64::MAX,
        ..QueueInfo::new(name, DynRuntime::new(rt))
    };
    let conditions = Conditions { session: engine.session(), no_space: None };
    engine.transaction(0, |rows| transact(rows, &info, conditions, work)?.result)
}
